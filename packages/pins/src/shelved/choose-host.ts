/**
 * Chooses the host of a new copy. Pure. A host with a copy can read the snapshot, and any host can lie about its room.
 * So a lottery selects a few hosts for each snapshot, and room and zones decide only among these.
 */
import { digestHex } from '@quarry/content';
import type { Bin } from './bin.ts';
import type { Snapshot } from './replica-facts.ts';
import { tiers } from './rank-replicas.ts';

interface NewReplica {
  readonly snapshot: Snapshot;
  readonly tier: number;
  /** The hosts that keep the snapshot. */
  readonly taken: readonly Bin[];
}

/** The lottery selects this part of a group on average, and at most this number of hosts. */
const SELECTED = { part: 1 / 4, maxHosts: 8 };

/**
 * The hosts that may get a copy of the snapshot, those with the lowest lots first. `bins` are the hosts of its group
 * that take copies. The result depends on no size, and has at least `minHosts` beside the host that has shelved.
 */
export function selectHosts({ secret, firstHost }: Snapshot, bins: readonly Bin[], minHosts: number): readonly Bin[] {
  const seed = seedOf(secret);
  const first = bins.filter(({ host }) => host.peer === firstHost);
  const roundedPart = Math.floor(SELECTED.part * (bins.length - first.length) + placementScore(seed, 0));
  const count = Math.max(minHosts, Math.min(SELECTED.maxHosts, roundedPart));
  const lowest: { readonly bin: Bin; readonly lot: number }[] = [];
  for (const bin of bins) {
    const lot = placementScore(seed, bin.seed);
    const last = lowest[count - 1];
    if ((last && lot >= last.lot) || bin === first[0]) continue;
    lowest.splice(lowest.findLastIndex((other) => other.lot <= lot) + 1, 0, { bin, lot });
  }
  return [...lowest.slice(0, count).map(({ bin }) => bin), ...first];
}

/**
 * Takes one of the `selected` hosts: one with free room, or else the one on which the copy evicts the least. Among
 * equal ones it prefers a further zone. Undefined if the copy is not worth the room on any of them.
 */
export function chooseHost({ snapshot, tier, taken }: NewReplica, selected: readonly Bin[]): Bin | undefined {
  const { copies, unable } = snapshot;
  const { recentSpare } = tiers;
  /** Lower is better. Infinity: the copy is not worth the room. */
  const harmOn = (bin: Bin): number => {
    const { peer } = bin.host;
    if (unable.has(peer) || taken.includes(bin) || copies.some(({ host }) => host === peer)) return Infinity;
    if (!bin.hasSpace(snapshot)) return Infinity;
    const victim = bin.findVictim(snapshot);
    if (!victim) return -Infinity;
    // Spare copies would otherwise chase each other from host to host.
    if (tier >= recentSpare && victim.tier <= tier) return Infinity;
    // All spare copies count alike, and so do all old ones. That leaves a choice of zones in a full cluster.
    return victim.tier >= recentSpare ? -victim.tier : 1 / (1 + victim.rank);
  };
  const harms = selected.map(harmOn);
  const leastHarm = Math.min(...harms);
  if (leastHarm === Infinity) return undefined;
  const best = selected.filter((_, index) => harms[index] === leastHarm);
  return best.find((bin) => !taken.some(({ host }) => host.zone === bin.host.zone)) ?? best[0];
}

/** 32 bits of the text's digest. */
export function seedOf(text: string): number {
  return Number.parseInt(digestHex(Buffer.from(text)).slice(0, 8), 16) | 0;
}

/**
 * A number from 0 to 1 for rendezvous hashing. A digest for each of millions of pairs would take seconds, so this mixes
 * two seeds by multiplicative hashing (Knuth, TAOCP 6.4).
 */
function placementScore(one: number, other: number): number {
  const GOLDEN_RATIO = 0x9e3779b1;
  const mixed = Math.imul(one ^ other, GOLDEN_RATIO);
  return (Math.imul(mixed ^ (mixed >>> 16), GOLDEN_RATIO) >>> 0) / 2 ** 32;
}
