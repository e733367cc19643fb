/**
 * Bounds the reads from the Glance store that no host is waiting for. The counts belong to an image's ID and hash, and
 * are kept apart from its entry in the watch table, which a tenant can reset by changing the image.
 */
import type { ImageRef } from '@quarry/content';
import { finite, textAs, type Schema } from '@quarry/runtime/schema';
import * as v from 'valibot';
import { shareOwnerOf } from './fair-share.ts';
import { isPrivate, type WatchedImage } from './watch-state.ts';

/**
 * Each allowance covers one complete read. An image has one for the public dedup scope and one for all private scopes,
 * which never renew, and a daily one for when hosts are known to need it.
 */
export type Allowance = 'private' | 'public' | 'daily';

/** An image without a hash has no limit. It is not from Glance, so hosts could not request it when they need it. */
type Content = Pick<WatchedImage, 'ref' | 'hash'>;

/** The number of reads that have started under each allowance. */
export interface AllowanceUse extends Readonly<Record<Allowance, number>> {
  readonly ref: ImageRef;
  /** The first digits of the image's hash. */
  readonly hash: string;
  /** Unix times of the last use of any allowance, and of the daily one. */
  readonly atMs: number;
  readonly dailyAtMs: number;
}

export interface ReadAllowances {
  findSpent(image: Content, wallMs: number): Allowance[];
  /** Counts a read whose first bytes have arrived. An allowance covers one retry of a read that does not finish. */
  readonly noteStart: (image: Content, allowance: Allowance, wallMs: number) => void;
  readonly spend: (image: Content, allowance: Allowance, wallMs: number) => void;
  /** Forgets the images that are no longer known, once `UNLISTED_MS` have passed since their last read. */
  prune(isKnown: (ref: ImageRef) => boolean, wallMs: number): void;
  state(): readonly AllowanceUse[];
  /** Returns the entries that have changed since the last call. */
  takeChanged(): readonly AllowanceUse[];
}

const ALLOWANCES: readonly Allowance[] = ['private', 'public', 'daily'];
const MAX_STARTS = 2;
const DAY_MS = 24 * 3_600_000;
/** An image that Glance hides from the seeder looks deleted, but its owner can make it visible again. */
const UNLISTED_MS = 30 * DAY_MS;
const HASH_DIGITS = 16;

/** The allowance for an image's current dedup scope. */
export function scopeAllowanceOf(image: Pick<WatchedImage, 'dedupScope'>): Allowance {
  return isPrivate(image) ? 'private' : 'public';
}

/** Returns the allowances that can cover a background read of the image, in the order in which they are used. */
export function allowancesFor(image: WatchedImage): readonly Allowance[] {
  if (image.needsBackgroundRead) return ['daily'];
  return shareOwnerOf(image) === undefined && !isPrivate(image) ? ['public', 'daily'] : [scopeAllowanceOf(image)];
}

/** A later entry of `initial` replaces an earlier one for the same image. */
export function createReadAllowances(initial: readonly AllowanceUse[] = []): ReadAllowances {
  const uses = new Map(initial.map((use) => [use.ref, use]));
  const changed = new Set<ImageRef>();
  const find = ({ ref, hash }: Content, wallMs: number): AllowanceUse | undefined => {
    const use = uses.get(ref);
    if (!use || !hash?.value.startsWith(use.hash)) return undefined;
    return wallMs - use.dailyAtMs < DAY_MS ? use : { ...use, daily: 0 };
  };
  const add = (image: Content, allowance: Allowance, starts: number, wallMs: number): void => {
    if (!image.hash) return;
    const hash = image.hash.value.slice(0, HASH_DIGITS);
    const use = find(image, wallMs) ?? { ref: image.ref, hash, private: 0, public: 0, daily: 0, dailyAtMs: 0 };
    const dailyAtMs = allowance === 'daily' ? wallMs : use.dailyAtMs;
    changed.add(image.ref);
    uses.set(image.ref, {
      ...use,
      [allowance]: Math.min(MAX_STARTS, use[allowance] + starts),
      atMs: wallMs,
      dailyAtMs,
    });
  };
  return {
    findSpent(image, wallMs) {
      const use = find(image, wallMs);
      return use ? ALLOWANCES.filter((allowance) => use[allowance] >= MAX_STARTS) : [];
    },
    noteStart: (image, allowance, wallMs) => add(image, allowance, 1, wallMs),
    spend: (image, allowance, wallMs) => add(image, allowance, MAX_STARTS, wallMs),
    prune(isKnown, wallMs) {
      for (const { ref, atMs } of uses.values()) if (wallMs - atMs > UNLISTED_MS && !isKnown(ref)) uses.delete(ref);
    },
    state: () => [...uses.values()],
    takeChanged() {
      const refs = [...changed];
      changed.clear();
      return refs.flatMap((ref) => uses.get(ref) ?? []);
    },
  };
}

export const allowanceUseSchema: Schema<AllowanceUse> = v.object({
  ref: textAs<ImageRef>(),
  hash: v.string(),
  ...v.entriesFromList(['private', 'public', 'daily', 'atMs', 'dailyAtMs'], finite),
});
