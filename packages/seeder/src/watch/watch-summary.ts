import type { WatchedImage } from '../watch-state.ts';

/** The state of the watcher. It contains names of images, which callers with the role `read` can see. */
export interface WatchSummary {
  /** Kind of the origin that is watched. */
  readonly store: string;
  readonly isPaused: boolean;
  /** Whether the hours of the day allow reading now. */
  readonly mayRead: boolean;
  readonly counts: { readonly queued: number; readonly seeded: number; readonly skipped: number };
  readonly queuedBytes: number;
  readonly seededBytes: number;
  /** Bytes read from the store since the daemon started. */
  readonly readBytes: number;
  readonly lastPass: PassSummary | undefined;
  /** Time until the next listing. Undefined while a listing runs. */
  readonly nextPassMs: number | undefined;
  /** Images that the last whole list lacks and that are kept all the same; undefined where there are none. */
  readonly suspended: { readonly images: number; readonly ofKnown: number; readonly reason: string } | undefined;
  readonly reads: readonly ReadSummary[];
  /** Number of skipped images for the most frequent reasons. */
  readonly skipped: readonly { readonly reason: string; readonly images: number }[];
  /** The images of the requested stage. */
  readonly images: readonly WatchedImage[];
}

export interface PassSummary {
  readonly isWhole: boolean;
  /** Unix milliseconds. */
  readonly atMs: number;
  readonly tookMs: number;
  readonly listed: number;
  readonly added: number;
  readonly changed: number;
  readonly dropped: number;
  /** Why the list failed, if it did. A failed list changes nothing. */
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

/** The metrics that the watch records. */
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
