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

/** Twice the maximum number of hosts. */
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
      // Keep a previously assigned name only if it is the listed name followed by a port.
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
        // Require a signed entry, because without one a seeder may not know yet that a host has the cluster key.
        waiting: hostList
          .all()
          .flatMap(({ peer, name, state }) =>
            state === 'waiting' && operator.hosts.entries.has(peer) ? { peer, host: name } : [],
          ),
      }),
  };
}
