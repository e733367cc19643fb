import type { ByteCounter, BytesBySource, DownloadBytes, DownloadEnd } from '@quarry/content';
import type { AbortOptions } from '@quarry/runtime';

/**
 * Why this host downloads an image.
 * - `gateway`: Nova or a client of public images has requested it. `file`: `quarry fetch` has.
 * - `base`: for a whole base file. `lazy`: for a lazy file. `unshelve`: for the disk of an instance.
 * - `prefetch`: this host keeps it for later. `rehearsal`: it only measures the time.
 * - `seed`: this seeder takes it from other hosts to sign it.
 */
export type DownloadVia = 'gateway' | 'file' | 'base' | 'lazy' | 'unshelve' | 'prefetch' | 'rehearsal' | 'seed';

/** Gives each download its record. A download counts as running from its begin to its first end. */
export interface Downloads {
  /** Records a download that ends with `work`. It counts as cancelled if it fails after the signal has aborted. */
  run<T>(start: DownloadStart & AbortOptions, work: (download: RunningDownload) => Promise<T>): Promise<T>;
  /** The caller ends this download. */
  begin(start: DownloadStart): RunningDownload;
  /** Like `begin`, for a caller with its own `ByteCounter`. It finishes that before it calls the result. */
  watch(start: Omit<DownloadStart, 'totalBytes'>, bytes: () => DownloadBytes): RunningDownload['end'];
}

export interface DownloadStart {
  readonly image: string;
  readonly via: DownloadVia;
  /** The number of bytes that the caller wants. Default: 0, until `setSize`. */
  readonly totalBytes?: number | undefined;
  /** When the caller began to wait, as a time of `Clock.now`. Default: now. */
  readonly beganMs?: number | undefined;
}

export interface RunningDownload extends Omit<ByteCounter, 'finish'> {
  readonly end: (end: DownloadEnd) => DownloadSummary;
}

/** The fields that running and ended downloads have in common. */
interface DownloadOnHost {
  /** The id of the download. It is unique on its host. */
  readonly fetch: string;
  readonly image: string;
  /** Peer id of the host. */
  readonly node: string;
  readonly zone: string;
  readonly via: string;
  /** Unix milliseconds. */
  readonly beganAtMs: number;
  readonly bytesBySource: BytesBySource;
}

export interface RunningSummary extends DownloadOnHost {
  /** The sum of `bytesBySource`. */
  readonly doneBytes: number;
  /** Null: not known yet. */
  readonly totalBytes: number | null;
  /** The rate at which the download has received data in the last seconds. */
  readonly bytesPerSecond: number;
  readonly etaMs: number | null;
}

/** A download that has ended. */
export interface DownloadSummary extends DownloadOnHost {
  readonly durationMs: number;
  readonly isOk: boolean;
  readonly error: string | null;
  /** The sum of `bytesBySource`. */
  readonly imageBytes: number;
  /** What took most of the time, such as `waiting for the seeder`. Of a failed download: why it failed. */
  readonly cause: string;
  /** Why all data came from the origin or a seeder, such as `no other host had the image`. */
  readonly whyNotShared?: string | undefined;
}

export interface DownloadExplanation extends DownloadSummary {
  /** One or more sentences. */
  readonly words: readonly string[];
  /** Duration of each cause. Together they are the duration of the download. */
  readonly waits: readonly { readonly cause: string; readonly ms: number }[];
  /** The periods in order. Times are in milliseconds since the start. */
  readonly timeline: readonly {
    readonly fromMs: number;
    readonly toMs: number;
    readonly what: string;
    readonly from: string | null;
    readonly bytes: number;
  }[];
}
