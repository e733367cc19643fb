/** The control calls that only this feature uses. */
import { query, work } from '../../control/control-call.ts';

const fromSeeder = { isForMembers: true, isRecorded: false };

/** Further images that the purge selects, each given by its `baseNameOf`. */
type Owned = { owned?: readonly string[] };

/** Tells a seeder how much this host holds of a purge target. */
export const showHeld = work<HeldImages, { target: string } & Owned>('/v1/purge/held', fromSeeder);
/**
 * Applies a signed purge, which `setting` contains in base64. The seeder repeats the call while the result is
 * `deleting`, because a call between hosts times out after 10 seconds.
 */
export const confirmPurge = work<PurgeProgress, { setting: string } & Owned>('/v1/purge/confirm', fromSeeder);
export const showUsage = query<CacheByProject>('/v1/images/usage');

export interface HeldImages {
  readonly images: number;
  readonly bytes: number;
}

/** What remains on a host after a purge. */
export interface Remains {
  readonly leftBytes: number;
  readonly borrowers: readonly string[];
  /** Paths in Nova's `_base`. Undefined if the host cannot list them, or is of an older version. */
  readonly baseFiles?: readonly string[] | undefined;
}

export type PurgeProgress = { readonly state: 'deleting' } | ({ readonly state: 'deleted' } & Remains);

export interface CacheShare {
  readonly images: number;
  /** The size that counts toward `cache.maxBytes`. */
  readonly cachedBytes: number;
  /** Also includes the chunks that are stored in Nova's base files. */
  readonly presentBytes: number;
}

/** The totals are the sums over `projects`. */
export interface CacheByProject extends CacheShare {
  /** Largest first. `project` is null for public and community images, whose chunks all projects share. */
  readonly projects: readonly (CacheShare & { readonly project: string | null })[];
}
