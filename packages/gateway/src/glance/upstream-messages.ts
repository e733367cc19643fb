import type { Readable } from 'node:stream';
import type { RawHeaders } from '../headers.ts';

export interface UpstreamRequest {
  readonly method: string;
  /** Path and query as the client sent them. */
  readonly path: string;
  /** The client's headers. Hop-by-hop headers are not sent. */
  readonly rawHeaders: RawHeaders;
  /**
   * Sent with chunked encoding unless the headers include `Content-Length`. The caller is responsible for destroying
   * the stream.
   */
  readonly body?: AsyncIterable<Uint8Array> | Readable | undefined;
  /** Called for each buffer of the body once the kernel has accepted it. */
  readonly onDone?: ((bytes: Uint8Array) => void) | undefined;
  readonly signal: AbortSignal;
  /** Called when Glance sends `100 Continue`. */
  readonly onContinue?: () => void;
  /** A hint that the response is probably image data, and its size if that is known. */
  readonly data?: { readonly bytes: number | undefined } | undefined;
}

export interface UpstreamResponse {
  readonly status: number;
  readonly statusMessage: string;
  /** The headers in their original order and case, including hop-by-hop headers. */
  readonly rawHeaders: RawHeaders;
  /** Returns a header's value, or the first value if the header is repeated. `name` must be lowercase. */
  header(name: string): string | undefined;
  /**
   * The response body, which the caller must consume or destroy. The stream fails if the connection breaks. It has no
   * timeout of its own: see `readBody` and `readResponse`.
   */
  readonly body: Readable;
}
