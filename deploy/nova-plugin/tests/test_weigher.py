"""The weigher among Nova's own weighers, with Nova's database in SQLite. QUARRY_TEST_DIR is a directory for that."""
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
# As in README.md.
CLASSES = ['nova.scheduler.weights.all_weighers', 'quarry_nova.weigher.ShelvedHostWeigher']
NAMES = ['a', 'b', 'c']


def host_of(name, room):
    """A host with `room` parts of memory, processors and disk."""
    host = host_manager.HostState(name, name, None)
    host.free_ram_mb = host.free_disk_mb = host.vcpus_total = room
    host.cpu_allocation_ratio = 1.0
    host.num_io_ops = 10 - room
    return host


class WeigherTest(unittest.TestCase):
    def setUp(self):
        directory = tempfile.TemporaryDirectory(dir=os.environ['QUARRY_TEST_DIR'])
        self.addCleanup(directory.cleanup)
        url = 'sqlite:///' + os.path.join(directory.name, 'cell.db')
        models.BASE.metadata.create_all(sqlalchemy.create_engine(url))
        self.cell = objects.CellMapping(uuid=str(uuid.uuid4()), database_connection=url, transport_url='none:///')

    def request_of(self, instance_id):
        destination = objects.Destination(cell=self.cell, allow_cross_cell_move=False)
        return objects.RequestSpec(
            instance_uuid=instance_id, requested_destination=destination, instance_group=None, pci_requests=None)

    def add_instance(self, vm_state, system_metadata):
        """Returns the request with which the conductor moves or unshelves a new instance of the database."""
        with nova_context.target_cell(nova_context.get_admin_context(), self.cell) as context:
            instance = objects.Instance(context, project_id='p', vm_state=vm_state, system_metadata=system_metadata)
            instance.create()
        return self.request_of(instance.uuid)

    def choose(self, request_spec, hosts=None):
        """Returns the name of the best host. By default, Nova alone would choose the last one."""
        handler = weights.HostWeightHandler()
        weighers = [weigher() for weigher in handler.get_matching_classes(CLASSES)]
        hosts = hosts or [host_of(name, room) for room, name in enumerate(NAMES, 1)]
        return handler.get_weighed_objects(weighers, hosts, request_spec)[0].obj.host

    def test_the_host_that_shelved_wins_whatever_room_the_others_have(self):
        for name in NAMES:
            request_spec = self.add_instance('shelved_offloaded', {'shelved_host': name})
            for rooms in itertools.product([1, 5, 10], repeat=len(NAMES)):
                self.assertEqual(name, self.choose(request_spec, list(map(host_of, NAMES, rooms))))

    def test_nova_chooses_if_that_host_is_no_candidate(self):
        self.assertEqual('c', self.choose(self.add_instance('shelved_offloaded', {'shelved_host': 'full'})))

    def test_nova_chooses_if_builds_have_failed_on_that_host(self):
        hosts = [host_of('a', 1), host_of('b', 1)]
        hosts[0].failed_builds = 1
        self.assertEqual('b', self.choose(self.add_instance('shelved_offloaded', {'shelved_host': 'a'}), hosts))

    def test_nova_chooses_for_other_actions(self):
        new = self.request_of(str(uuid.uuid4()))
        new.requested_destination = None
        with self.assertNoLogs('quarry_nova'):
            self.assertEqual('c', self.choose(new))
            self.assertEqual('c', self.choose(self.add_instance('active', {'shelved_host': 'a'})))
            # An instance on a volume has no snapshot.
            self.assertEqual('c', self.choose(self.add_instance('shelved_offloaded', {})))

    def test_an_error_of_the_database_is_logged_and_stops_nothing(self):
        with self.assertLogs('quarry_nova', 'ERROR'):
            self.assertEqual('c', self.choose(self.request_of(str(uuid.uuid4()))))

    def test_an_aggregate_overrides_the_weight(self):
        hosts = [host_of('a', 1), host_of('b', 10)]
        hosts[0].aggregates = [objects.Aggregate(metadata={'shelved_host_weight_multiplier': '0'})]
        self.assertEqual('b', self.choose(self.add_instance('shelved_offloaded', {'shelved_host': 'a'}), hosts))
