/** Decides which copies are worth most when room is short. Pure. */
import type { Snapshot } from './copy-facts.ts';

/** Room goes to the tiers in this order. */
export const tiers = { tonight: 0, recentFirst: 1, recentSpare: 2, old: 3 } as const;

const DAY_MS = 86_400_000;
/** Most older snapshots never return. */
const RECENT_MS = 30 * DAY_MS;

export interface Wish {
  readonly snapshot: Pick<Snapshot, 'secret' | 'project' | 'group' | 'bytes' | 'ageMs'>;
  /** Number of copies that the snapshot should have, and could get. */
  readonly count: number;
}

export interface RankedCopy<T> {
  readonly wish: T;
  /** 0 for the first copy of the snapshot. */
  readonly index: number;
  readonly tier: number;
}

/**
 * Sorts all wanted copies, the most valuable first. Within a tier, the project that has the fewest bytes gets its newest
 * snapshot next (max-min fairness). So from the end of the list, the largest holder loses its oldest.
 */
export function rankCopies<T extends Wish>(wishes: readonly T[]): readonly RankedCopy<T>[] {
  const newestFirst = wishes.toSorted(
    ({ snapshot: a }, { snapshot: b }) => a.ageMs - b.ageMs || (a.secret < b.secret ? -1 : 1),
  );
  const copies = newestFirst.flatMap((wish) =>
    Array.from({ length: wish.count }, (_, index) => ({
      wish,
      index,
      tier: tierOf(wish.snapshot, index),
      shareBytes: 0,
    })),
  );
  const shares = new Map<string, number>();
  for (const copy of copies.sort((a, b) => a.tier - b.tier)) {
    const { group, project, bytes } = copy.wish.snapshot;
    const holder = `${group} ${project}`;
    copy.shareBytes = (shares.get(holder) ?? 0) + bytes;
    shares.set(holder, copy.shareBytes);
  }
  return copies.sort((a, b) => a.tier - b.tier || a.shareBytes - b.shareBytes);
}

export function isOld({ ageMs }: Pick<Snapshot, 'ageMs'>): boolean {
  return ageMs > RECENT_MS;
}

function tierOf(snapshot: Wish['snapshot'], index: number): number {
  if (isOld(snapshot)) return tiers.old;
  if (snapshot.ageMs <= DAY_MS) return tiers.tonight;
  return index === 0 ? tiers.recentFirst : tiers.recentSpare;
}
