import type { IncomingMessage, OutgoingHttpHeaders } from 'node:http';
import type { ByteRange } from '@quarry/content';
import type { Abortable } from '@quarry/runtime';
import { decideAnswer, entityTag, type FileVersion, type RangeAnswer } from './decide-answer.ts';
import { contentRange } from './parse-ranges.ts';
import { answerError, writeBody, type BodyListener, type Reply } from './write-body.ts';

/**
 * A file whose bytes may still have to arrive. Laws:
 * - `open` gets a range that is inside the file and not empty. It resolves when the first bytes are ready, so that the
 *   client gets an earlier failure as a status.
 * - The signal aborts when the answer has ended, for any reason.
 */
export interface RangeFile extends FileVersion {
  open(range: ByteRange, options: Abortable): Promise<RangeBody>;
}

export interface RangeBody {
  /** Exactly the bytes of the range, in order; otherwise it throws. */
  readonly bytes: AsyncIterable<Uint8Array>;
  /** Called with each buffer of `bytes` when the system has copied it. */
  readonly recycle?: ((bytes: Uint8Array) => void) | undefined;
}

/** A GET or HEAD, and its response. */
export interface RangeExchange extends Reply {
  readonly request: IncomingMessage;
}

const REFUSALS = {
  412: 'the image has changed. Delete the part that you have, and download it from the start',
  416: 'the range is not inside the image',
} as const;

/**
 * Answers a request for a file: see `decide-answer.ts`. If it rejects, the caller sends an error, or aborts the
 * connection if the headers were sent.
 * @throws GatewayError GATEWAY_CLIENT_GONE; the errors of the file; the signal's reason
 */
export function serveRanges(exchange: RangeExchange, file: RangeFile): Promise<void> {
  return sendAnswer(exchange, file, decideAnswer(exchange.request.headers, file));
}

/** The second half of `serveRanges`, for a caller that checks the answer first. */
export async function sendAnswer(
  exchange: RangeExchange,
  file: RangeFile,
  { status, range }: RangeAnswer,
  listener: Omit<BodyListener, 'onDone'> = {},
): Promise<void> {
  const { request, response, signal } = exchange;
  if (status === 304) return void response.writeHead(status, validatorsOf(file)).end();
  if (status === 416) response.setHeader('Content-Range', `bytes */${file.sizeBytes}`);
  if (!range) return answerError(response, status, REFUSALS[status]);
  const headers = {
    ...validatorsOf(file),
    'Accept-Ranges': 'bytes',
    'Content-Type': 'application/octet-stream',
    'Content-Length': range.length,
    ...(status === 206 && { 'Content-Range': contentRange(range, file.sizeBytes) }),
  };
  if (request.method === 'HEAD' || range.length === 0) return void response.writeHead(status, headers).end();
  const ended = new AbortController();
  try {
    const body = await file.open(range, { signal: AbortSignal.any([signal, ended.signal]) });
    response.writeHead(status, headers);
    await writeBody(exchange, body.bytes, { ...listener, onDone: body.recycle });
  } finally {
    ended.abort(null);
  }
}

function validatorsOf(file: FileVersion): OutgoingHttpHeaders {
  if (file.modifiedAtMs === undefined) return { ETag: entityTag(file) };
  return { ETag: entityTag(file), 'Last-Modified': new Date(file.modifiedAtMs).toUTCString() };
}
