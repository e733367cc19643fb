/** The measurements of a month. `--json` prints them. */
import type { PrivateBytes } from './find-private-bytes.ts';
import type { MonthOptions } from './plan-month.ts';

export interface UnshelveResult {
  readonly instance: number;
  readonly snapshot: string;
  readonly host: string;
  readonly isOfLastNight: boolean;
  readonly isRight: boolean;
  readonly isPrepared: boolean;
  /** Size of the snapshot in Glance. Nova alone reads at least that. */
  readonly imageBytes: number;
  /** The forecast of the seeder before the morning. Undefined: it did not list the snapshot. */
  readonly foretoldBytes: number | undefined;
  /** Why the seeder did not call it ready. */
  readonly unready: string | undefined;
  /** Bytes of the snapshot that left the store on this day, before the morning. */
  readonly shelveBytes: number;
  /** The same in the morning, with its share of the reads of its base image. */
  readonly unshelveBytes: number;
}

export interface DayResult {
  readonly day: number;
  /** Such as "compute-2 reinstalled". */
  readonly events: readonly string[];
  readonly shelves: number;
  readonly unshelves: readonly UnshelveResult[];
  /** All image data that has left the store, and what Nova alone would have read. */
  readonly storeBytes: number;
  readonly aloneBytes: number;
  /** CPU time of all daemons and writers during the unshelves. */
  readonly cpuSeconds: number;
  /** Before the morning, by machine: the bytes of its chunks as a part of `cache.maxBytes`. */
  readonly cacheParts: Readonly<Record<string, number>>;
  /** Whether the time went on while the daemons were still at work. */
  readonly isTruncated: boolean;
  /** Real time. */
  readonly seconds: number;
}

export interface MonthResult extends Pick<MonthOptions, 'seed' | 'hosts'> {
  readonly seeders: number;
  readonly projects: number;
  readonly oldSnapshots: number;
  readonly hostCacheBytes: number;
  readonly seederCacheBytes: number;
  readonly days: readonly DayResult[];
  /** One night after the last day, and one more night after all snapshots and base files were deleted. */
  readonly privateBytes: { readonly atEnd: PrivateBytes; readonly afterDeletingAll: PrivateBytes };
}

export function sumOf<Item>(items: readonly Item[], pick: (item: Item) => number): number {
  return items.reduce((sum, item) => sum + pick(item), 0);
}
