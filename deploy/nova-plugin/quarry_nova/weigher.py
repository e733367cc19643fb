"""A nova-scheduler weigher that prefers to unshelve an instance on the host that shelved it.

That host caches the changed blocks and the base image, so the unshelve needs no network transfer. The weigher reads
only Nova's database. It never sees full or disabled hosts, or those that a server group's strict policy rules out,
because Placement and the filters exclude them first.
"""
from nova import context as nova_context
from nova import objects
from nova.compute import vm_states
from nova.scheduler import utils
from nova.scheduler import weights
from oslo_config import cfg
from oslo_log import log as logging

LOG = logging.getLogger(__name__)
MULTIPLIER = 'shelved_host_weight_multiplier'
SOFT_POLICIES = ('soft-affinity', 'soft-anti-affinity')

cfg.CONF.register_opt(
    # The default outweighs Nova's standard weighers combined (1 each), but not the build failure weigher.
    cfg.FloatOpt(MULTIPLIER, default=10.0, help='Weight of the host that shelved an instance.'),
    group='filter_scheduler',
)


class ShelvedHostWeigher(weights.BaseHostWeigher):
    minval = 0
    maxval = 1

    def weight_multiplier(self, host_state):
        """Aggregate metadata overrides the configured multiplier, as it does for Nova's own weighers."""
        return utils.get_weight_multiplier(host_state, MULTIPLIER, cfg.CONF.filter_scheduler[MULTIPLIER])

    def weigh_objects(self, weighed_hosts, request_spec):
        """Queries the database once for all hosts. If the query fails, all hosts receive the same weight."""
        try:
            shelved_host = None if has_soft_policy(request_spec) else find_shelved_host(request_spec)
        except Exception:
            LOG.exception('Quarry cannot find the host that shelved instance %s', request_spec.instance_uuid)
            shelved_host = None
        return [self._weigh_object(weighed.obj, shelved_host) for weighed in weighed_hosts]

    def _weigh_object(self, host_state, shelved_host):
        return 1 if host_state.host == shelved_host else 0


def has_soft_policy(request_spec):
    """Whether Nova's weighers place the instance relative to other members of its server group.

    Any preference could outweigh theirs. Even one that only breaks ties could reunite an anti-affinity pair, because
    members that are unshelved at the same time are not on any host yet.
    """
    group = request_spec.instance_group if 'instance_group' in request_spec else None
    if group is None or group.policy not in SOFT_POLICIES:
        return False
    return any(member != request_spec.instance_uuid for member in group.members or [])


def find_shelved_host(request_spec):
    """Returns the name of the host that shelved the instance, or None unless the instance is shelved and offloaded."""
    destination = request_spec.requested_destination if 'requested_destination' in request_spec else None
    # The conductor specifies a cell only for existing instances, so scheduling a new instance needs no query.
    if destination is None or 'cell' not in destination or destination.cell is None:
        return None
    with nova_context.target_cell(nova_context.get_admin_context(), destination.cell) as context:
        instance = objects.Instance.get_by_uuid(context, request_spec.instance_uuid, expected_attrs=['system_metadata'])
    if instance.vm_state != vm_states.SHELVED_OFFLOADED:
        return None
    return instance.system_metadata.get('shelved_host')
