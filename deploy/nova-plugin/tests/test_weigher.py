"""Tests the weigher alongside Nova's own weighers, using a SQLite Nova database under QUARRY_TEST_DIR."""
import itertools
import os
import tempfile
import unittest
import uuid

import nova.conf
from nova import context as nova_context
from nova import objects
from nova import rpc
from nova.db.main import models
from nova.scheduler import host_manager
from nova.scheduler import weights
import sqlalchemy

CONF = nova.conf.CONF
CONF([], project='nova', default_config_files=[])
rpc.init(CONF)
objects.register_all()
# The weight_classes value from docs/install.md.
CLASSES = ['nova.scheduler.weights.all_weighers', 'quarry_nova.weigher.ShelvedHostWeigher']
NAMES = ['a', 'b', 'c']


def make_host(name, capacity):
    """Returns a host with `capacity` units each of free memory, vCPUs and free disk space."""
    host = host_manager.HostState(name, name, None)
    host.free_ram_mb = host.free_disk_mb = host.vcpus_total = capacity
    host.cpu_allocation_ratio = 1.0
    host.num_io_ops = 10 - capacity
    return host


class WeigherTest(unittest.TestCase):
    def setUp(self):
        directory = tempfile.TemporaryDirectory(dir=os.environ['QUARRY_TEST_DIR'])
        self.addCleanup(directory.cleanup)
        url = 'sqlite:///' + os.path.join(directory.name, 'cell.db')
        models.BASE.metadata.create_all(sqlalchemy.create_engine(url))
        self.cell = objects.CellMapping(uuid=str(uuid.uuid4()), database_connection=url, transport_url='none:///')

    def make_request(self, instance_id):
        destination = objects.Destination(cell=self.cell, allow_cross_cell_move=False)
        return objects.RequestSpec(
            instance_uuid=instance_id, requested_destination=destination, instance_group=None, pci_requests=None)

    def add_instance(self, vm_state, system_metadata):
        """Creates an instance and returns the request spec that the conductor would use to move or unshelve it."""
        with nova_context.target_cell(nova_context.get_admin_context(), self.cell) as context:
            instance = objects.Instance(context, project_id='p', vm_state=vm_state, system_metadata=system_metadata)
            instance.create()
        return self.make_request(instance.uuid)

    def choose(self, request_spec, hosts=None, classes=CLASSES):
        """Returns the name of the top-weighted host. Of the default hosts, stock Nova would choose the last."""
        handler = weights.HostWeightHandler()
        weighers = [weigher() for weigher in handler.get_matching_classes(classes)]
        hosts = hosts or [make_host(name, capacity) for capacity, name in enumerate(NAMES, 1)]
        return handler.get_weighed_objects(weighers, hosts, request_spec)[0].obj.host

    def test_prefers_the_shelving_host_regardless_of_free_capacity(self):
        for name in NAMES:
            request_spec = self.add_instance('shelved_offloaded', {'shelved_host': name})
            for capacities in itertools.product([1, 5, 10], repeat=len(NAMES)):
                self.assertEqual(name, self.choose(request_spec, list(map(make_host, NAMES, capacities))))

    def test_chooses_the_same_host_as_stock_nova_under_a_soft_server_group_policy(self):
        request_spec = self.add_instance('shelved_offloaded', {'shelved_host': 'a'})
        partner = str(uuid.uuid4())
        policies = ['soft-affinity', 'soft-anti-affinity']
        # A partner without a host is shelved too, or is being unshelved at the same time.
        for policy, partner_host in itertools.product(policies, [*NAMES, None]):
            members = [request_spec.instance_uuid, partner]
            request_spec.instance_group = objects.InstanceGroup(policy=policy, members=members)
            for capacities in itertools.product([1, 10], repeat=len(NAMES)):
                hosts = list(map(make_host, NAMES, capacities))
                for host in hosts:
                    host.instances = {partner: objects.Instance(uuid=partner)} if host.host == partner_host else {}
                with self.subTest(policy=policy, partner_host=partner_host, capacities=capacities):
                    self.assertEqual(self.choose(request_spec, hosts, CLASSES[:1]), self.choose(request_spec, hosts))

    def test_prefers_the_shelving_host_if_the_server_group_leaves_nothing_to_weigh(self):
        request_spec = self.add_instance('shelved_offloaded', {'shelved_host': 'a'})
        for policy, others in ('anti-affinity', [str(uuid.uuid4())]), ('soft-anti-affinity', []):
            members = [request_spec.instance_uuid, *others]
            request_spec.instance_group = objects.InstanceGroup(policy=policy, members=members)
            self.assertEqual('a', self.choose(request_spec))

    def test_has_no_effect_if_the_shelving_host_is_not_a_candidate(self):
        self.assertEqual('c', self.choose(self.add_instance('shelved_offloaded', {'shelved_host': 'full'})))

    def test_does_not_prefer_a_shelving_host_with_failed_builds(self):
        hosts = [make_host('a', 1), make_host('b', 1)]
        hosts[0].failed_builds = 1
        self.assertEqual('b', self.choose(self.add_instance('shelved_offloaded', {'shelved_host': 'a'}), hosts))

    def test_has_no_effect_unless_unshelving_from_a_snapshot(self):
        new = self.make_request(str(uuid.uuid4()))
        new.requested_destination = None
        with self.assertNoLogs('quarry_nova'):
            self.assertEqual('c', self.choose(new))
            self.assertEqual('c', self.choose(self.add_instance('active', {'shelved_host': 'a'})))
            # A volume-backed instance has no snapshot.
            self.assertEqual('c', self.choose(self.add_instance('shelved_offloaded', {})))

    def test_logs_a_database_error_without_failing_scheduling(self):
        with self.assertLogs('quarry_nova', 'ERROR'):
            self.assertEqual('c', self.choose(self.make_request(str(uuid.uuid4()))))

    def test_aggregate_metadata_overrides_the_multiplier(self):
        hosts = [make_host('a', 1), make_host('b', 10)]
        hosts[0].aggregates = [objects.Aggregate(metadata={'shelved_host_weight_multiplier': '0'})]
        self.assertEqual('b', self.choose(self.add_instance('shelved_offloaded', {'shelved_host': 'a'}), hosts))
