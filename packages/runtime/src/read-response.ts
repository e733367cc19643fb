import type { OnReadOpts, Socket } from 'node:net';
import { Readable } from 'node:stream';
import { systemClock } from './clock.ts';
import { parseResponse } from './parse-response.ts';
import { createFreeBlocks, lendBlock, type FreeBlocks } from './received-blocks.ts';

export interface GetRequest {
  /** The path, including the query string. */
  readonly path: string;
  /** Alternating header names and values, encoded as latin1. Must include `Host`. */
  readonly headers: readonly string[];
  /** Aborts the request, even while the body is being read. */
  readonly signal: AbortSignal;
  readonly onConnect?: (() => void) | undefined;
  /** The source of the body's buffers, for a caller that does not return them with `recycleBlock`. */
  readonly free?: FreeBlocks;
}

export interface DataResponse {
  readonly status: number;
  readonly statusMessage: string;
  /** Alternating header names and values, in the order and case in which they were sent. */
  readonly rawHeaders: readonly string[];
  /**
   * Yields the complete body, and fails if it is shorter than `Content-Length` or the chunked encoding specifies. The
   * yielded buffers do not share memory, and can be passed to `recycleBlock`.
   */
  readonly body: Readable;
}

const MAX_HEAD_BYTES = 64 * 1024;
/** Under a rate limit, the consumer waits once per block, so a slow response has small ones. */
const SLOW_BLOCK_BYTES = 128 * 1024;
/** Every block costs its consumers CPU time, so a response that has proved to be fast has large ones. */
const FAST = { blockBytes: 896 * 1024, afterBytes: 16 * 2 ** 20, bytesPerMs: 40_000, maxDelayMs: 50 };
/**
 * A fast response is paused when this many bytes are waiting to be consumed. A slow one is paused after every block,
 * because the server sends whatever is read ahead at full speed, however the consumer's rate is limited.
 */
const FAST_WAITING_BYTES = 2 ** 20;
/** A `highWaterMark` with which a stream asks for the next block when the consumer takes the last one. */
export const ONE_BLOCK_AHEAD = 1;

/** Matches only final responses that have a body, which excludes 1xx, 204 and 304. */
const STATUS_LINE = /^HTTP\/1\.[01] (200|206|[45]\d\d)(?: (.*))?$/;
const HEADER_LINE = /^([\w!#$%&'*+.^`|~-]+):[ \t]*(.*?)[ \t]*$/;

/**
 * Sends a GET request for a large body over the socket from `open`. This uses a third of the CPU time of `node:http` (1.1
 * instead of 3.2 seconds per GB), because Node.js reads directly into our buffers and the body bypasses the parser.
 *
 * Data or an error without a `Content-Length` is handed to Node's parser, because repeating the request would double
 * the load on the server. For any other unusual response, resolves to undefined, and the caller should retry
 * with a regular HTTP client. Rejects with the socket's error or the signal's reason.
 */
export function readResponse(
  request: GetRequest,
  open: (onread: OnReadOpts) => Promise<Socket>,
): Promise<DataResponse | undefined> {
  const { signal, onConnect, free = createFreeBlocks() } = request;
  return new Promise((resolve, reject) => {
    if (signal.aborted) return reject(signal.reason);
    let socket: Socket | undefined;
    let head: Buffer | undefined = Buffer.alloc(0);
    let block = free.take(SLOW_BLOCK_BYTES);
    /** The bytes of `block` from `flushed` to `filled` have not been delivered to the consumer yet. */
    let flushed = 0;
    let filled = 0;
    let nextBlockBytes = createBlockSizer();
    /**
     * Body bytes still expected. Infinity if the length is unknown, in which case `body` carries the raw connection
     * bytes for Node's parser.
     */
    let missingBytes = 0;

    const body = new Readable({
      highWaterMark: ONE_BLOCK_AHEAD,
      read: () => void socket?.resume(),
      destroy(error, done) {
        signal.removeEventListener('abort', onAbort);
        socket?.destroy();
        done(error);
      },
    });
    const onAbort = (): void => fail(signal.reason);
    const fail = (reason: unknown): void => {
      reject(reason); // no effect once the headers have arrived
      body.destroy(reason instanceof Error ? reason : new Error(String(reason)));
    };
    body.on('error', () => {}); // the consumer also receives the error

    /** Delivers the received bytes. Returns false if the consumer's buffer is full. */
    const flush = (): boolean => {
      if (filled === flushed) return true;
      const isWhole = filled - flushed === block.length;
      const bytes = isWhole ? block : new Uint8Array(block.subarray(flushed, filled));
      if (filled === block.length) {
        const size = nextBlockBytes(filled);
        if (isWhole) lendBlock(block, free.give);
        if (isWhole || size !== block.length) block = free.take(size);
        filled = 0;
        partFlush.cancel();
      }
      flushed = filled;
      return body.push(bytes) || (block.length === FAST.blockBytes && body.readableLength < FAST_WAITING_BYTES);
    };
    // The socket already has its next buffer, which starts at `filled`, so this leaves `filled` unchanged.
    const partFlush = createDelayedCall(() => body.destroyed || flush());
    const onData = (byteLength: number): boolean => {
      filled += byteLength;
      missingBytes -= byteLength;
      if (missingBytes === 0) {
        flush();
        body.push(null);
        return false;
      }
      if (missingBytes === Infinity) return flush(); // these may be the last bytes
      if (filled === block.length) return flush();
      // TLS reports every 16 KiB record separately. Deliver a partial block only once the socket has no more data.
      partFlush.schedule(block.length === SLOW_BLOCK_BYTES ? 0 : FAST.maxDelayMs);
      return true;
    };
    const onHead = (bytes: Uint8Array): boolean => {
      head = Buffer.concat([head as Buffer, bytes]);
      const end = head.indexOf('\r\n\r\n');
      if (end < 0 && head.length < MAX_HEAD_BYTES) return true;
      const text = head.toString('latin1', 0, Math.max(0, end));
      const received = head;
      head = undefined;
      if (isBodyWithoutLength(text)) {
        missingBytes = Infinity;
        resolve(responseOf(body));
        return body.push(received);
      }
      const response = parseHead(text);
      const rest = received.subarray(end + 4);
      if (!response || rest.length > response.bodyBytes) {
        resolve(undefined);
        body.destroy();
        return false;
      }
      const { bodyBytes, ...displayed } = response;
      missingBytes = bodyBytes;
      nextBlockBytes = createBlockSizer();
      resolve({ ...displayed, body });
      block.set(rest); // fits, because one read is never larger than a block
      return onData(rest.length);
    };

    const isOver = (): boolean => !head && missingBytes === 0;
    const onread: OnReadOpts = {
      // Read and discard any data after the end of the body. A TLS socket delivers all data it has received even if the
      // callback returns false, and would loop forever if it were given an empty buffer.
      buffer: () => (head || isOver() ? block : block.subarray(filled, filled + missingBytes)),
      callback(byteLength, bytes) {
        if (isOver()) return false;
        return head ? onHead(bytes.subarray(0, byteLength)) : onData(byteLength);
      },
    };
    const send = (opened: Socket): void => {
      socket = opened;
      if (body.destroyed) return void socket.destroy();
      onConnect?.();
      socket.on('error', fail);
      socket.on('close', () => {
        if (missingBytes === Infinity) body.push(null);
        else if (head || missingBytes > 0) fail(connectionClosed());
      });
      socket.write(formatRequest(request), 'latin1');
    };
    signal.addEventListener('abort', onAbort, { once: true });
    open(onread).then(send).catch(fail);
  });
}

/** `schedule` does nothing while a call is pending. A call without a delay cannot be canceled. */
function createDelayedCall(call: () => unknown): { schedule(delayMs: number): void; cancel(): void } {
  let isPending = false;
  let cancelTimer: (() => void) | undefined;
  const cancel = (): void => {
    cancelTimer?.();
    isPending &&= !cancelTimer;
    cancelTimer = undefined;
  };
  const run = (): void => {
    isPending = false;
    cancelTimer = undefined;
    call();
  };
  const schedule = (delayMs: number): void => {
    if (isPending) return;
    isPending = true;
    if (delayMs === 0) setImmediate(run);
    else cancelTimer = systemClock.after(delayMs, run);
  };
  return { schedule, cancel };
}

/** Returns a function that is told about each full block, and returns the size of the next. */
function createBlockSizer(): (fullBytes: number) => number {
  const startedAtMs = systemClock.now();
  let receivedBytes = 0;
  return (fullBytes) => {
    receivedBytes += fullBytes;
    const neededBytes = Math.max(FAST.afterBytes, (systemClock.now() - startedAtMs) * FAST.bytesPerMs);
    return receivedBytes >= neededBytes ? FAST.blockBytes : SLOW_BLOCK_BYTES;
  };
}

function formatRequest({ path, headers }: GetRequest): string {
  const lines = [`GET ${path} HTTP/1.1`];
  for (let i = 0; i + 1 < headers.length; i += 2) lines.push(`${headers[i]}: ${headers[i + 1]}`);
  return `${lines.join('\r\n')}\r\n\r\n`;
}

/**
 * Returns whether these headers may be followed by a body of unknown length. That includes interim responses such as
 * 103, because the final response is not known yet.
 */
function isBodyWithoutLength(head: string): boolean {
  if (/^HTTP\/1\.[01] 1(?!01)\d\d\b/.test(head)) return true;
  const hasLength = /\ncontent-length:/i.test(head) && !/\ntransfer-encoding:/i.test(head);
  return /^HTTP\/1\.[01] (20[06]|[45]\d\d)\b/.test(head) && !hasLength;
}

async function responseOf(wire: Readable): Promise<DataResponse> {
  const body = await parseResponse(wire, MAX_HEAD_BYTES);
  const { statusCode: status = 0, statusMessage = '', rawHeaders } = body;
  return { status, statusMessage, rawHeaders, body };
}

/** Returns undefined unless the response has exactly one `Content-Length` and no `Transfer-Encoding`. */
function parseHead(text: string): (Omit<DataResponse, 'body'> & { readonly bodyBytes: number }) | undefined {
  const [first = '', ...lines] = text.split('\r\n');
  const [, status, statusMessage = ''] = STATUS_LINE.exec(first) ?? [];
  const rawHeaders = lines.flatMap((line) => HEADER_LINE.exec(line)?.slice(1) ?? ['']);
  const valuesOf = (wanted: string): string[] =>
    rawHeaders.filter((_, i) => i % 2 === 1 && rawHeaders[i - 1]?.toLowerCase() === wanted);
  const [length = '', ...others] = valuesOf('content-length');
  const isPlain = rawHeaders.length === 2 * lines.length && valuesOf('transfer-encoding').length === 0;
  if (status === undefined || !isPlain || others.length > 0 || !/^\d{1,15}$/.test(length)) return undefined;
  return { status: Number(status), statusMessage, rawHeaders, bodyBytes: Number(length) };
}

function connectionClosed(): Error {
  return Object.assign(new Error('the server closed the connection'), { code: 'ECONNRESET' });
}
