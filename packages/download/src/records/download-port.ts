import type { ByteCounter, DownloadBytes, DownloadEnd } from '@quarry/content';
import type { AbortOptions } from '@quarry/runtime';
import type { DownloadSummary, DownloadVia } from '@quarry/summaries';

export type { DownloadVia };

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
