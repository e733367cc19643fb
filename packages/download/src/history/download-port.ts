import type { ByteCounter, DownloadBytes, DownloadEnd } from '@quarry/content';
import type { AbortOptions } from '@quarry/runtime';
import type { DownloadSummary, DownloadVia } from '@quarry/summaries';

export type { DownloadVia };

/** Creates an entry for each download. A download counts as running from its start until it is first ended. */
export interface Downloads {
  /**
   * Records a download that lasts as long as `work`. If `work` fails after the signal was aborted, the download counts
   * as canceled.
   */
  run<T>(start: DownloadStart & AbortOptions, work: (download: RunningDownload) => Promise<T>): Promise<T>;
  /** Starts recording a download. The caller must call `end` on the result. */
  begin(start: DownloadStart): RunningDownload;
  /**
   * Like `begin`, for a caller that has its own `ByteCounter`. Returns the function that ends the download. The caller
   * must finish the counter before calling it.
   */
  watch(start: Omit<DownloadStart, 'totalBytes'>, bytes: () => DownloadBytes): RunningDownload['end'];
}

export interface DownloadStart {
  readonly image: string;
  readonly via: DownloadVia;
  /** Number of bytes that the caller requested. Default: 0, until `setSize` is called. */
  readonly totalBytes?: number | undefined;
  /** When the caller started waiting, as a `Clock.now` timestamp. Default: now. */
  readonly beganMs?: number | undefined;
}

export interface RunningDownload extends Omit<ByteCounter, 'finish'> {
  readonly end: (end: DownloadEnd) => DownloadSummary;
}
