import type { WatchedImage } from '../watch-state.ts';

/** The watcher's status. It includes image names, which are visible to callers with the `read` role. */
export interface WatchSummary {
  /** The kind of origin that the seeder polls. */
  readonly store: string;
  readonly isPaused: boolean;
  /** Whether `watch.hours` currently allows reading. */
  readonly mayRead: boolean;
  readonly counts: { readonly queued: number; readonly seeded: number; readonly skipped: number };
  readonly queuedBytes: number;
  readonly seededBytes: number;
  /** Bytes read from the origin since the daemon started. */
  readonly readBytes: number;
  readonly lastPass: PollSummary | undefined;
  /** Time until the next listing. Undefined while a listing is in progress. */
  readonly nextPassMs: number | undefined;
  /**
   * Images that are missing from the last full listing but whose deletion is suspended. Undefined if there are none.
   */
  readonly suspended: { readonly images: number; readonly ofKnown: number; readonly reason: string } | undefined;
  readonly reads: readonly ReadSummary[];
  /** The most common reasons for skipping images, with the number of images for each. */
  readonly skipped: readonly { readonly reason: string; readonly images: number }[];
  /** The images in the requested stage. */
  readonly images: readonly WatchedImage[];
}

export interface PollSummary {
  readonly isWhole: boolean;
  /** Unix time in milliseconds. */
  readonly atMs: number;
  readonly tookMs: number;
  readonly listed: number;
  readonly added: number;
  readonly changed: number;
  readonly dropped: number;
  /** Why the listing failed, if it did. A failed listing changes nothing. */
  readonly error: string | undefined;
}

interface ReadSummary {
  readonly image: string;
  readonly name: string;
  readonly doneBytes: number;
  readonly totalBytes: number;
  readonly tookMs: number;
}

type Labels = Readonly<Record<string, string>>;

export interface WatchMetrics {
  count(name: WatchCounter, amount: number, labels?: Labels): void;
  set(
    name: 'quarry_watch_images' | 'quarry_watch_reads' | 'quarry_watch_suspended_deletions',
    value: number,
    labels?: Labels,
  ): void;
  onScrape(read: () => void): void;
}

type WatchCounter =
  | 'quarry_ingested_images_total'
  | 'quarry_watch_signed_images_total'
  | 'quarry_watch_polls_total'
  | 'quarry_watch_read_bytes_total'
  | 'quarry_watch_dropped_images_total';
