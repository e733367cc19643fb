/** Selects the target hosts of a prefetch. */
import { digestHex } from '@quarry/content';
import type { Member } from '@quarry/tracker';

export type Candidate = Pick<Member, 'peer' | 'zone' | 'role'> & { readonly isOffline?: boolean };

export interface PrefetchTargets {
  /** Peer IDs, each of which must be a cluster member. */
  readonly nodes: readonly string[];
  /** Zones whose nodes are candidates. */
  readonly zones: readonly string[];
  /** The percentage (0 to 100) of each zone's nodes that should store the image. The node count is rounded up. */
  readonly percent: number;
  /** Upper limit on the number of nodes that `percent` selects in each zone. Undefined means no limit. */
  readonly replicasPerZone?: number | undefined;
}

/**
 * Selects every node in `nodes`, plus a percentage of the nodes in each zone in `zones`. If both lists are empty, the
 * percentage applies to all zones. Offline nodes are selected only if the others are too few. `unknown` lists the
 * requested nodes and zones that match no node.
 */
export function chooseHosts(
  candidates: readonly Candidate[],
  { nodes, zones, percent, replicasPerZone = Infinity }: PrefetchTargets,
  image: string,
): { readonly chosen: readonly Candidate[]; readonly unknown: readonly string[] } {
  const members = candidates.filter(({ role }) => role === 'node');
  const byZone = Map.groupBy(members, ({ zone }) => zone);
  const unknownNodes = nodes.filter((name) => !members.some(({ peer }) => peer === name));
  const unknownZones = zones.filter((zone) => !byZone.has(zone));
  const chosen = new Set(members.filter(({ peer }) => nodes.includes(peer)));
  for (const zone of nodes.length + zones.length === 0 ? byZone.keys() : zones) {
    const ofZone = rankFor(image, byZone.get(zone) ?? [], ({ peer }) => peer);
    ofZone.sort((a, b) => Number(a.isOffline === true) - Number(b.isOffline === true));
    const count = Math.min(replicasPerZone, Math.ceil((ofZone.length * percent) / 100));
    for (const candidate of ofZone.slice(0, count)) chosen.add(candidate);
  }
  return {
    chosen: [...chosen].sort((a, b) => (a.peer < b.peer ? -1 : 1)),
    unknown: [...unknownNodes, ...unknownZones],
  };
}

/**
 * Ranks items by rendezvous hashing (Thaler and Ravishankar, 1998). Each key produces a different order, and adding or
 * removing an item barely changes that order.
 */
function rankFor<Item>(key: string, items: readonly Item[], nameOf: (item: Item) => string): Item[] {
  return items
    .map((item) => ({ item, score: digestHex(Buffer.from(`${key} ${nameOf(item)}`)) }))
    .sort((a, b) => (a.score < b.score ? -1 : 1))
    .map(({ item }) => item);
}
