/** The results of the month test, as printed by `--json`. */
import type { PrivateBytes } from './find-private-bytes.ts';
import type { MonthOptions } from './plan-month.ts';

export interface UnshelveResult {
  readonly instance: number;
  readonly snapshot: string;
  readonly host: string;
  readonly isOfLastNight: boolean;
  readonly isRight: boolean;
  readonly isPrepared: boolean;
  /**
   * Whether Nova must create the disk, because its base image was retired before Quarry's installation, or is a withdrawn
   * golden image that the snapshot does not borrow from.
   */
  readonly isLeftToNova: boolean;
  /** If the snapshot borrows packs from a golden image, the state of that image during the unshelve. */
  readonly borrowedFrom: 'available' | 'deleted' | 'unshared' | undefined;
  /** Size of the snapshot in Glance. Without Quarry, Nova reads at least this much. */
  readonly imageBytes: number;
  /**
   * Bytes that the seeder, just before the mass unshelve, predicted would be read from the Glance store. Undefined if
   * the seeder did not list the snapshot.
   */
  readonly forecastBytes: number | undefined;
  /** The reason that the seeder reported if the snapshot was not ready. */
  readonly unready: string | undefined;
  /** Bytes of the snapshot read from the Glance store on this day before the mass unshelve. */
  readonly shelveBytes: number;
  /**
   * Bytes of the snapshot read from the Glance store during the mass unshelve, plus its share of the base image's
   * reads.
   */
  readonly unshelveBytes: number;
}

/** The shelve of an instance that was created from a golden image. */
export interface GoldenShelve {
  readonly snapshot: string;
  /** Whether the instance's project could still download the golden image. */
  readonly isAllowed: boolean;
  /** Whether the golden image was published on the same day. A seeder may then read it only after this shelve. */
  readonly isFirstNight: boolean;
  readonly isBorrowing: boolean;
  /** What `quarry explain` reports on the shelving host. */
  readonly outcome: string | undefined;
}

export interface DayResult {
  readonly day: number;
  /** For example, "compute-2 reinstalled". */
  readonly events: readonly string[];
  readonly shelves: number;
  readonly goldenShelves: readonly GoldenShelve[];
  readonly unshelves: readonly UnshelveResult[];
  /** Total image bytes read from the Glance store, and the bytes that Nova would have read without Quarry. */
  readonly storeBytes: number;
  readonly aloneBytes: number;
  /** CPU time of all daemons and disk writers during the unshelves. */
  readonly cpuSeconds: number;
  /** Each machine's cache usage just before the mass unshelve, as a fraction of `cache.maxBytes`. */
  readonly cacheParts: Readonly<Record<string, number>>;
  /** Whether the test gave up waiting and continued while the daemons were still busy. */
  readonly isTruncated: boolean;
  /** Real time that the simulated day took. */
  readonly seconds: number;
}

export interface MonthResult extends Pick<MonthOptions, 'seed' | 'hosts'> {
  readonly seeders: number;
  readonly projects: number;
  readonly oldSnapshots: number;
  readonly hostCacheBytes: number;
  readonly seederCacheBytes: number;
  readonly days: readonly DayResult[];
  /**
   * The private data found on the machines one night after the last day, and again one night after all golden images,
   * snapshots and base files were deleted.
   */
  readonly privateBytes: { readonly atEnd: PrivateBytes; readonly afterDeletingAll: PrivateBytes };
}

export function sumOf<Item>(items: readonly Item[], pick: (item: Item) => number): number {
  return items.reduce((sum, item) => sum + pick(item), 0);
}
