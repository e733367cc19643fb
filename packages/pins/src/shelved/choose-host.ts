/** Chooses the host of a new copy: one with free room, or else the one on which it evicts the least. Pure. */
import { digestHex } from '@quarry/content';
import type { Bin, Resident } from './bin.ts';
import type { Snapshot } from './copy-facts.ts';
import { tiers } from './rank-copies.ts';

interface NewCopy {
  readonly snapshot: Snapshot;
  readonly tier: number;
  /** The hosts that keep the snapshot. */
  readonly taken: readonly Bin[];
}

/** A host with a copy can read the snapshot. Only about this many hosts gain by their zone, so a small zone does not get all. */
const ZONE_CANDIDATES = 8;

/** `bins` are the available hosts of the snapshot's group. Undefined if the copy is not worth the room on any of them. */
export function chooseHost({ snapshot, tier, taken }: NewCopy, bins: readonly Bin[]): Bin | undefined {
  const { copies, unable } = snapshot;
  const seed = seedOf(snapshot.secret);
  const scoreOf = (bin: Bin): number => {
    const lot = drawLot(seed, bin.seed);
    const addsZone = lot < ZONE_CANDIDATES / bins.length && !taken.some(({ host }) => host.zone === bin.host.zone);
    return addsZone ? lot - 1 : lot;
  };
  let best: { readonly bin: Bin; readonly harm: number; readonly score: number } | undefined;
  for (const bin of bins) {
    // The lot comes first where it decides alone, because the base packs take longer to compare.
    if (best?.harm === -Infinity && scoreOf(bin) >= best.score) continue;
    if (!bin.hasRoom(snapshot)) continue;
    const victim = bin.findVictim(snapshot);
    // Spare copies would otherwise chase each other from host to host.
    if (victim && tier >= tiers.recentSpare && victim.tier <= tier) continue;
    const harm = harmOf(victim);
    if (best && harm > best.harm) continue;
    const { peer } = bin.host;
    const score = scoreOf(bin);
    if (harm === best?.harm && score >= best.score) continue;
    if (!unable.has(peer) && !taken.includes(bin) && !copies.some(({ host }) => host === peer))
      best = { bin, harm, score };
  }
  return best?.bin;
}

/** Lower is better. All spare copies count alike, and so do all old ones. That leaves a choice of zones in a full cluster. */
function harmOf(victim: Resident | undefined): number {
  if (!victim) return -Infinity;
  return victim.tier >= tiers.recentSpare ? -victim.tier : 1 / (1 + victim.rank);
}

/** 32 bits of the text's digest. */
export function seedOf(text: string): number {
  return Number.parseInt(digestHex(Buffer.from(text)).slice(0, 8), 16) | 0;
}

/**
 * A number from 0 to 1 for rendezvous hashing. A digest for each of millions of pairs would take seconds, so this mixes
 * two seeds by multiplicative hashing (Knuth, TAOCP 6.4).
 */
function drawLot(one: number, other: number): number {
  const GOLDEN_RATIO = 0x9e3779b1;
  const mixed = Math.imul(one ^ other, GOLDEN_RATIO);
  return (Math.imul(mixed ^ (mixed >>> 16), GOLDEN_RATIO) >>> 0) / 2 ** 32;
}
