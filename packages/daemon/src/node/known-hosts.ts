/** This daemon's view of the cluster's hosts: the host list, their names, and which of them need operator attention. */
import type { Network } from '@quarry/network';
import type { Member } from '@quarry/tracker';
import { createHostList } from '../cluster/host-list.ts';
import { findOutages } from '../cluster/host-outages.ts';
import { hostNames } from '../cluster/member-names.ts';
import type { QuarrySwarm } from '../cluster/quarry-swarm.ts';
import type { OperatorState } from '../operator/operator-state.ts';
import { version } from '../version.ts';

interface KnownHostsDeps {
  readonly self: Pick<Member, 'peer' | 'host' | 'zone'>;
  readonly operator: Pick<OperatorState, 'hosts' | 'banned'>;
  readonly swarm: Pick<QuarrySwarm, 'members' | 'absentMembers' | 'services'>;
  readonly network: Pick<Network, 'addresses' | 'certificateOf'>;
}

/** The name map is cleared when it exceeds this size, which is twice the maximum number of hosts. */
const MAX_NAMES = 20_000;

export function createKnownHosts({ self, operator, swarm, network }: KnownHostsDeps) {
  const { client } = swarm.services;
  const hostList = createHostList({
    table: operator.hosts,
    self: { ...self, version },
    members: () => client.members(),
    roster: () => client.roster(),
    certificateOf: (peer) => network.certificateOf(peer),
    isBanned: operator.banned.has,
  });
  const names = new Map<string, string>();
  return {
    hostList,
    /** Returns the names of all hosts by peer ID, including hosts that have left or are banned. */
    hostNames: (): ReadonlyMap<string, string> => {
      if (names.size > MAX_NAMES) names.clear();
      for (const { peer, host } of swarm.absentMembers()) if (!names.has(peer)) names.set(peer, host);
      // Use the name from the host list, unless the host was previously shown as `name:port` to tell it apart from
      // another daemon on the same machine.
      for (const { peer, name } of operator.hosts.entries.values())
        if (!names.get(peer)?.startsWith(`${name}:`)) names.set(peer, name);
      for (const [peer, name] of hostNames([{ ...self, addresses: network.addresses() }, ...swarm.members()]))
        names.set(peer, name);
      return names;
    },
    /** Excludes banned hosts, which have their own warning. */
    outages: () =>
      findOutages({
        connected: [self, ...swarm.members()],
        absent: swarm.absentMembers().filter(({ peer }) => !operator.banned.has(peer)),
        // Report only hosts with a signed entry. Without one, a host that has the cluster key, and so needs no
        // approval, could appear to be waiting.
        waiting: hostList
          .all()
          .flatMap(({ peer, name, state }) =>
            state === 'waiting' && operator.hosts.entries.has(peer) ? { peer, host: name } : [],
          ),
      }),
  };
}
