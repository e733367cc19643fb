/**
 * Chooses the host for a new replica. A host that holds a replica can read the snapshot, and any host can overstate its
 * free space. Placement is therefore randomized: a few candidate hosts are selected for each snapshot, and capacity and
 * zones only decide among those candidates.
 */
import { digestHex } from '@quarry/content';
import type { Bin } from './bin.ts';
import type { Snapshot } from './replica-facts.ts';
import { tiers } from './rank-replicas.ts';

interface NewReplica {
  readonly snapshot: Snapshot;
  readonly tier: number;
  /** The hosts already chosen to store the snapshot. */
  readonly taken: readonly Bin[];
}

/** Randomized placement selects this fraction of a group's hosts on average, up to `maxHosts`. */
const SELECTED = { fraction: 1 / 4, maxHosts: 8 };

/**
 * Returns the candidate hosts for a snapshot's replicas, lowest placement score first. `bins` are the hosts in the
 * snapshot's group that accept replicas. The result is independent of all sizes and capacities, and contains at least
 * `minHosts` hosts in addition to the shelving host.
 */
export function selectHosts({ secret, firstHost }: Snapshot, bins: readonly Bin[], minHosts: number): readonly Bin[] {
  const seed = seedOf(secret);
  const first = bins.filter(({ host }) => host.peer === firstHost);
  const roundedCount = Math.floor(SELECTED.fraction * (bins.length - first.length) + placementScore(seed, 0));
  const count = Math.max(minHosts, Math.min(SELECTED.maxHosts, roundedCount));
  const lowest: { readonly bin: Bin; readonly score: number }[] = [];
  for (const bin of bins) {
    const score = placementScore(seed, bin.seed);
    const last = lowest[count - 1];
    if ((last && score >= last.score) || bin === first[0]) continue;
    lowest.splice(lowest.findLastIndex((other) => other.score <= score) + 1, 0, { bin, score });
  }
  return [...lowest.slice(0, count).map(({ bin }) => bin), ...first];
}

/**
 * Chooses one of the `selected` hosts: one with free space if possible, otherwise the one where eviction costs the
 * least. Ties go to a zone that has no replica yet. Returns undefined if the replica's priority is too low to claim
 * space on any of them.
 */
export function chooseHost({ snapshot, tier, taken }: NewReplica, selected: readonly Bin[]): Bin | undefined {
  const { replicas, unable } = snapshot;
  const { recentExtra } = tiers;
  /** Lower is better. Infinity means that the replica cannot claim space on this host. */
  const costOn = (bin: Bin): number => {
    const { peer } = bin.host;
    if (unable.has(peer) || taken.includes(bin) || replicas.some(({ host }) => host === peer)) return Infinity;
    if (!bin.hasSpace(snapshot)) return Infinity;
    const victim = bin.findVictim(snapshot);
    if (!victim) return -Infinity;
    // Without this rule, extra replicas would keep evicting each other from host to host.
    if (tier >= recentExtra && victim.tier <= tier) return Infinity;
    // Within the `recentExtra` and `old` tiers, the cost ignores the victim's rank. The resulting ties let a full
    // cluster still choose a host by zone.
    return victim.tier >= recentExtra ? -victim.tier : 1 / (1 + victim.rank);
  };
  const costs = selected.map(costOn);
  const lowestCost = Math.min(...costs);
  if (lowestCost === Infinity) return undefined;
  const best = selected.filter((_, index) => costs[index] === lowestCost);
  return best.find((bin) => !taken.some(({ host }) => host.zone === bin.host.zone)) ?? best[0];
}

/** Returns the first 32 bits of the text's digest. */
export function seedOf(text: string): number {
  return Number.parseInt(digestHex(Buffer.from(text)).slice(0, 8), 16) | 0;
}

/**
 * Returns a rendezvous hashing score between 0 and 1. Computing a digest for millions of snapshot-host pairs would take
 * seconds, so this mixes two seeds with multiplicative hashing instead (Knuth, TAOCP 6.4).
 */
function placementScore(one: number, other: number): number {
  const GOLDEN_RATIO = 0x9e3779b1;
  const mixed = Math.imul(one ^ other, GOLDEN_RATIO);
  return (Math.imul(mixed ^ (mixed >>> 16), GOLDEN_RATIO) >>> 0) / 2 ** 32;
}
