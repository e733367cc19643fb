import type { BytesBySource } from '@quarry/content';

/**
 * `gateway`: a download by Nova; `file`: by the command line; `export`: for an export; `prefetch`: because another node
 * asked this one to store the image; `unshelve`: to prepare the disk of an instance.
 */
export type FetchVia = 'gateway' | 'file' | 'export' | 'prefetch' | 'unshelve';

/** Receives the start and the end of each download. */
export interface FetchLog {
  fetchBegan(image: string, via: FetchVia): void;
  fetchEnded(end: FetchEnd): void;
}

export interface FetchEnd {
  readonly image: string;
  readonly via: FetchVia;
  readonly durationMs: number;
  readonly isOk: boolean;
  /** Code of the error. */
  readonly reason?: string | undefined;
  /** Message of the error. */
  readonly message?: string | undefined;
  readonly bytesBySource?: BytesBySource | undefined;
  /** Time in which the client did not read. */
  readonly readerMs?: number | undefined;
  /** Header of a caller that traces its request (W3C Trace Context). */
  readonly traceparent?: string | undefined;
}
