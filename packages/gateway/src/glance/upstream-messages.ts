import type { Readable } from 'node:stream';
import type { RawHeaders } from '../headers.ts';

export interface UpstreamRequest {
  readonly method: string;
  /** Path and query as the client sent them. */
  readonly path: string;
  /** The client's headers. Hop-by-hop headers are not sent. */
  readonly rawHeaders: RawHeaders;
  /** Sent chunked unless the headers have a `Content-Length`. The caller destroys the stream. */
  readonly body?: AsyncIterable<Uint8Array> | Readable | undefined;
  /** Called with each buffer of the body when the system has taken it. */
  readonly onDone?: ((bytes: Uint8Array) => void) | undefined;
  readonly signal: AbortSignal;
  /** Called when Glance answers `100 Continue`. */
  readonly onContinue?: () => void;
  /** The answer is probably the data of an image. */
  readonly isData?: boolean | undefined;
}

export interface UpstreamAnswer {
  readonly status: number;
  readonly statusMessage: string;
  /** In the order and the case in which they were sent, those of the connection included. */
  readonly rawHeaders: RawHeaders;
  /** `name` in lower case. Returns the first value of a repeated header. */
  header(name: string): string | undefined;
  /**
   * Must be read or destroyed. It ends, or fails if the connection broke. It has no time limit of its own: see
   * readBody and readAnswer.
   */
  readonly body: Readable;
  /** See DataAnswer. */
  readonly recycle?: (bytes: Uint8Array) => boolean;
}
