import type { IncomingMessage } from 'node:http';
import type { ByteRange } from '@quarry/content';
import type { Abortable } from '@quarry/runtime';
import { contentRange, parseRange } from './parse-range.ts';
import { answerError, writeBody, type Reply } from './write-body.ts';

/**
 * A file whose bytes may still have to arrive. Laws:
 * - `open` gets a range that is inside the file and not empty. It resolves when the first bytes are ready, so that the
 *   client gets an earlier failure as a status.
 * - The signal aborts when the answer has ended, for any reason.
 */
export interface RangeFile {
  readonly sizeBytes: number;
  open(range: ByteRange, options: Abortable): Promise<RangeBody>;
}

export interface RangeBody {
  /** Exactly the bytes of the range, in order; otherwise it throws. */
  readonly bytes: AsyncIterable<Uint8Array>;
  /** Called with each buffer of `bytes` when the system has copied it. */
  readonly recycle?: ((bytes: Uint8Array) => void) | undefined;
}

/** A GET, and its response. */
export interface RangeExchange extends Reply {
  readonly request: IncomingMessage;
}

/**
 * Answers a request for one range of a file with 206, and all others with 416. If it rejects, the caller sends an
 * error, or aborts the connection if the headers were sent.
 * @throws GatewayError GATEWAY_CLIENT_GONE; the errors of the file; the signal's reason
 */
export async function serveRanges(exchange: RangeExchange, file: RangeFile): Promise<void> {
  const { request, response, signal } = exchange;
  const range = parseRange(request.headers.range ?? '', file.sizeBytes);
  if (!range) return answerError(response, 416, 'the request needs one range inside the image');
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
