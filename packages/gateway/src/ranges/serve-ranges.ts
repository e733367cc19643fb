import type { IncomingMessage } from 'node:http';
import type { ByteRange } from '@quarry/content';
import type { Abortable } from '@quarry/runtime';
import { contentRange, parseRange } from './parse-range.ts';
import { sendError, writeBody, type Reply } from './write-body.ts';

/**
 * A file whose data might not have been fetched yet. Contract:
 * - `open` is called with a non-empty range within the file. It resolves once the first bytes are available, so that
 *   any earlier failure can be reported to the client as an HTTP status.
 * - The signal aborts when the response ends for any reason.
 */
export interface RangeFile {
  readonly sizeBytes: number;
  open(range: ByteRange, options: Abortable): Promise<RangeBody>;
}

export interface RangeBody {
  /** Yields exactly the bytes of the range, in order, or throws. */
  readonly bytes: AsyncIterable<Uint8Array>;
  /** Called for each buffer of `bytes` once the kernel has copied it. */
  readonly recycle?: ((bytes: Uint8Array) => void) | undefined;
}

/** A GET request and its response. */
export interface RangeExchange extends Reply {
  readonly request: IncomingMessage;
}

/**
 * Responds with 206 to a request for a single range of the file, and with 416 to any other request. If this function
 * rejects, the caller must send an error response, or abort the connection if the headers have already been sent.
 * @throws GatewayError GATEWAY_CLIENT_GONE; any error from the file; the signal's abort reason
 */
export async function serveRanges(exchange: RangeExchange, file: RangeFile): Promise<void> {
  const { request, response, signal } = exchange;
  const range = parseRange(request.headers.range ?? '', file.sizeBytes);
  if (!range) return sendError(response, 416, 'the request must specify a single range within the image');
  const ended = new AbortController();
  try {
    const body = await file.open(range, { signal: AbortSignal.any([signal, ended.signal]) });
    response.writeHead(206, {
      'Content-Type': 'application/octet-stream',
      'Content-Length': range.length,
      'Content-Range': contentRange(range, file.sizeBytes),
    });
    await writeBody(exchange, body.bytes, { onDone: body.recycle });
  } finally {
    ended.abort(null);
  }
}
