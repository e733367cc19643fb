import { connect as connectPlain } from 'node:net';
import type { LookupFunction, OnReadOpts, Socket } from 'node:net';
import process from 'node:process';
import { Readable } from 'node:stream';
import type * as NodeTls from 'node:tls';
import { allocateBlock } from './buffer-pool.ts';
import { parseAnswer } from './parse-answer.ts';

export interface DataRequest {
  readonly host: string;
  readonly port: number;
  readonly lookup?: LookupFunction | undefined;
  /** Undefined: without encryption. */
  readonly tls?: NodeTls.ConnectionOptions | undefined;
  /** Path and query. */
  readonly path: string;
  /** Name, value, name, value, … Each character is one byte (latin1). Must contain `Host`. */
  readonly headers: readonly string[];
  /** Ends the request, also in the middle of the body. */
  readonly signal: AbortSignal;
  readonly onConnect?: (() => void) | undefined;
}

/** A request to a unix socket. */
type LocalRequest = Pick<DataRequest, 'path' | 'headers' | 'signal' | 'onConnect'> & { readonly socketPath: string };

export interface DataAnswer {
  readonly status: number;
  readonly statusMessage: string;
  /** Name, value, name, value, …, in the order and the case in which they were sent. */
  readonly rawHeaders: readonly string[];
  /** All bytes that the length or the chunks announce, or an error. Each buffer has memory of its own. */
  readonly body: Readable;
  /** Reuses a buffer of the body for later data. If this returns true, the buffer is empty and must not be read. */
  readonly recycle: (bytes: Uint8Array) => boolean;
}

/** Maximum number of recycled blocks that wait for data. The kernel would have to map and clear each new block. */
const MAX_FREE_BLOCKS = 64;
const MAX_HEAD_BYTES = 64 * 1024;
/** Memory of one read. */
const BLOCK_BYTES = 128 * 1024;
/** Maximum number of received bytes that wait for the reader. Above it, the socket is paused. */
const MAX_WAITING_BYTES = 1024 * 1024;

/** Accepts only final answers with a body, so no 1xx, 204 or 304. */
const STATUS_LINE = /^HTTP\/1\.[01] (200|206|[45]\d\d)(?: (.*))?$/;
const HEADER_LINE = /^([\w!#$%&'*+.^`|~-]+):[ \t]*(.*?)[ \t]*$/;

/**
 * Sends a GET request for a large body over a new connection. It needs a third of the CPU time of `node:http` (1.1
 * instead of 3.2 seconds per GB), because Node writes the data into buffers of ours and no parser looks at it.
 *
 * Node's parser reads data without a `Content-Length`, because a second request would make the server send it again.
 * Resolves to undefined if anything else is unusual. Send the request with an HTTP client then. Rejects with the error
 * of the socket, or with the reason of the signal.
 */
export function readOverHttp(request: DataRequest | LocalRequest): Promise<DataAnswer | undefined> {
  const { path, headers, signal, onConnect } = request;
  return new Promise((resolve, reject) => {
    if (signal.aborted) return reject(signal.reason);
    let head: Buffer | undefined = Buffer.alloc(0);
    let block = allocateBlock(BLOCK_BYTES);
    /** Bytes in `block` that the reader does not have yet. */
    let filled = 0;
    /** Infinity: the length is unknown, and `body` has the bytes of the connection, for Node's parser. */
    let missingBytes = 0;
    const free: Uint8Array<ArrayBuffer>[] = [];
    const passedOn = new WeakSet<ArrayBufferLike>();
    const recycle = ({ buffer }: Uint8Array): boolean => {
      if (missingBytes === 0 || free.length >= MAX_FREE_BLOCKS || !passedOn.delete(buffer)) return false;
      free.push(new Uint8Array((buffer as ArrayBuffer).transfer(), block.byteOffset, BLOCK_BYTES));
      return true;
    };

    const body = new Readable({
      objectMode: true, // otherwise Node copies all waiting blocks into a new buffer for each read
      highWaterMark: MAX_WAITING_BYTES / BLOCK_BYTES,
      read: () => void socket.resume(),
      destroy(error, done) {
        signal.removeEventListener('abort', onAbort);
        socket.destroy();
        done(error);
      },
    });
    const onAbort = (): void => fail(signal.reason);
    const fail = (reason: unknown): void => {
      reject(reason); // has no effect after the head
      body.destroy(reason instanceof Error ? reason : new Error(String(reason)));
    };
    body.on('error', () => {}); // the reader gets it too

    /** Passes on what was received. Returns false if the reader has enough. */
    const flush = (): boolean => {
      if (filled === 0) return true;
      const isFull = filled === block.length;
      const bytes = isFull ? block : new Uint8Array(block.subarray(0, filled));
      if (isFull) {
        passedOn.add(block.buffer);
        block = free.pop() ?? allocateBlock(BLOCK_BYTES);
      }
      filled = 0;
      return body.push(bytes);
    };
    const onData = (byteLength: number): boolean => {
      filled += byteLength;
      missingBytes -= byteLength;
      if (missingBytes === 0) {
        flush();
        body.push(null);
        return false;
      }
      if (missingBytes === Infinity) return flush(); // these bytes may be the last ones
      // On a slow link the reader waits for each part. On a fast one it gets whole blocks.
      return filled < block.length && body.readableLength > 0 ? true : flush();
    };
    const onHead = (bytes: Uint8Array): boolean => {
      head = Buffer.concat([head as Buffer, bytes]);
      const end = head.indexOf('\r\n\r\n');
      if (end < 0 && head.length < MAX_HEAD_BYTES) return true;
      const text = head.toString('latin1', 0, Math.max(0, end));
      const received = head;
      head = undefined;
      if (isDataWithoutLength(text)) {
        missingBytes = Infinity;
        resolve(answerOf(body));
        return body.push(received);
      }
      const answer = parseHead(text);
      const rest = received.subarray(end + 4);
      if (!answer || rest.length > answer.bodyBytes) {
        resolve(undefined);
        body.destroy();
        return false;
      }
      const { bodyBytes, ...displayed } = answer;
      missingBytes = bodyBytes;
      resolve({ ...displayed, body, recycle });
      block.set(rest); // it came in one read, which is not larger than a block
      return onData(rest.length);
    };

    const isOver = (): boolean => !head && missingBytes === 0;
    const onread: OnReadOpts = {
      // TLS delivers the data that it has received, whatever the callback returns, and would loop forever on an empty
      // buffer. So data after the end is read and dropped.
      buffer: () => (head || isOver() ? block : block.subarray(filled, filled + missingBytes)),
      callback(byteLength, bytes) {
        if (isOver()) return false;
        return head ? onHead(bytes.subarray(0, byteLength)) : onData(byteLength);
      },
    };
    const socket = connect(request, onread, () => onConnect?.());
    signal.addEventListener('abort', onAbort, { once: true });
    socket.on('error', fail);
    socket.on('close', () => {
      if (missingBytes === Infinity) body.push(null);
      else if (head || missingBytes > 0) fail(connectionClosed());
    });
    const lines = [`GET ${path} HTTP/1.1`];
    for (let i = 0; i + 1 < headers.length; i += 2) lines.push(`${headers[i]}: ${headers[i + 1]}`);
    socket.write(`${lines.join('\r\n')}\r\n\r\n`, 'latin1');
  });
}

function connect(request: DataRequest | LocalRequest, onread: OnReadOpts, onConnect: () => void): Socket {
  if ('socketPath' in request) return connectPlain({ path: request.socketPath, onread }, onConnect);
  const { host, port, tls, lookup } = request;
  if (!tls) return connectPlain({ host, port, lookup, onread, noDelay: true }, onConnect);
  // An import would load the module in all processes.
  const { connect: connectTls }: typeof NodeTls = process.getBuiltinModule('node:tls');
  // Node hands `onread` on to the socket beneath; its types leave that out.
  const options: NodeTls.ConnectionOptions & { readonly onread: OnReadOpts } = { ...tls, host, port, lookup, onread };
  return connectTls(options, onConnect).setNoDelay(true);
}

/** Whether data may follow whose length this head does not tell. An interim answer, such as 103, precedes any data. */
function isDataWithoutLength(head: string): boolean {
  if (/^HTTP\/1\.[01] 1(?!01)\d\d\b/.test(head)) return true;
  return (
    /^HTTP\/1\.[01] 20[06]\b/.test(head) && (!/\ncontent-length:/i.test(head) || /\ntransfer-encoding:/i.test(head))
  );
}

async function answerOf(wire: Readable): Promise<DataAnswer> {
  const body = await parseAnswer(wire, MAX_HEAD_BYTES);
  const { statusCode: status = 0, statusMessage = '', rawHeaders } = body;
  return { status, statusMessage, rawHeaders, body, recycle: () => false };
}

/** Undefined unless the body has exactly one `Content-Length` and no transfer encoding. */
function parseHead(text: string): (Omit<DataAnswer, 'body' | 'recycle'> & { readonly bodyBytes: number }) | undefined {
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
