/** Chooses the hosts of a prefetch. Pure. */
import { digestHex } from '@quarry/content';
import type { Member } from '@quarry/tracker';

export type Candidate = Pick<Member, 'peer' | 'zone' | 'role'>;

export interface PrefetchTargets {
  /** Peer ids; each must be a member. */
  readonly nodes: readonly string[];
  /** All nodes of these zones. */
  readonly zones: readonly string[];
  /** 0 to 100: the part of each zone's nodes (rounded up) that keeps the image. */
  readonly percent: number;
  /** Maximum number of nodes in each zone. If `percent` gives fewer, that counts. Undefined: no maximum. */
  readonly replicasPerZone?: number | undefined;
}

/**
 * Selects all named nodes, and a percentage of each named zone. If no node or zone is named, the percentage applies to
 * all zones. `unknown` has the names that fit no node.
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
    const count = Math.min(replicasPerZone, Math.ceil((ofZone.length * percent) / 100));
    for (const candidate of ofZone.slice(0, count)) chosen.add(candidate);
  }
  return {
    chosen: [...chosen].sort((a, b) => (a.peer < b.peer ? -1 : 1)),
    unknown: [...unknownNodes, ...unknownZones],
  };
}

/**
 * Sorts items into an order that differs from key to key, and changes little when an item comes or goes (rendezvous
 * hashing; Thaler and Ravishankar, 1998).
 */
function rankFor<Item>(key: string, items: readonly Item[], nameOf: (item: Item) => string): Item[] {
  return items
    .map((item) => ({ item, score: digestHex(Buffer.from(`${key} ${nameOf(item)}`)) }))
    .sort((a, b) => (a.score < b.score ? -1 : 1))
    .map(({ item }) => item);
}
