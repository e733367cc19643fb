import type { Clock } from '@quarry/runtime';
import { SwarmError } from '../swarm-error.ts';

/** Reads and writes a connection in exact lengths. Only one side sends at a time. */
export interface FramedStream {
  readonly isOpen: boolean;
  /**
   * Whether the other side may send now, and at most how many bytes before `fill` asks for them. Other bytes that
   * arrive or have arrived break the stream (SWARM_BAD_MESSAGE).
   */
  expect(isExpected: boolean, maxBytes?: number): void;
  /** Resolves when `target` is full. Only one call at a time. `onPart` receives the number of bytes so far. */
  fill(target: Uint8Array, onPart?: (filledBytes: number) => void): Promise<void>;
  /**
   * Resolves when all but the last part was accepted. The bytes are not copied and must not change afterwards. `onPart`
   * is called for each part. With `isMoreComing`, a few bytes may wait and leave with the next call.
   */
  send(bytes: Uint8Array, onPart?: () => void, isMoreComing?: boolean): Promise<void>;
  /** Resolves when the system has copied all bytes. Undefined if that cannot be known. */
  readonly flush?: () => Promise<void>;
  /** Resets the stream, so that the other side notices. Pending calls reject with `error`. */
  abort(error: Error): void;
  /** Ends sending, after `flush`. The other side then closes, too. */
  close(): void;
  /**
   * Calls `listener` once when the stream has ended, or at once if it has. The returned function removes the listener.
   */
  onEnd(listener: (error: Error) => void): () => void;
}

/**
 * The format of a request stream. All numbers are big-endian.
 *
 * - client → server: u32 length, request
 * - server → client: u8 status, u32 length, answer. Status 0: success. 1: the handler failed. 2: the request was
 *   refused. In both error cases the length is 0.
 *
 * Then the next request follows. Each side can cancel by resetting the stream. The protocol is that of the stream. If a
 * stream carries requests of any protocol, `u8 length, name` comes before each request.
 */
export const REQUEST_HEAD_BYTES = 4;
export const ANSWER_HEAD_BYTES = 5;

/** `protocol`: only for a stream that carries requests of any protocol. */
export function requestFrame(request: Uint8Array, protocol?: string): Uint8Array {
  const name = protocol === undefined ? new Uint8Array(0) : nameLine(protocol);
  const frame = new Uint8Array(name.byteLength + REQUEST_HEAD_BYTES + request.byteLength);
  frame.set(name);
  viewOf(frame).setUint32(name.byteLength, request.byteLength);
  frame.set(request, name.byteLength + REQUEST_HEAD_BYTES);
  return frame;
}

function nameLine(protocol: string): Uint8Array {
  return Buffer.concat([Uint8Array.of(protocol.length), Buffer.from(protocol, 'latin1')]);
}

export function requestByteLength(head: Uint8Array): number {
  return viewOf(head).getUint32(0);
}

/** The length of the answer, or why there is none. */
export type AnswerHead = { readonly byteLength: number } | 'failed' | 'refused';

export function answerHead(head: AnswerHead): Uint8Array {
  const bytes = new Uint8Array(ANSWER_HEAD_BYTES);
  if (typeof head === 'string') bytes[0] = head === 'failed' ? 1 : 2;
  else viewOf(bytes).setUint32(1, head.byteLength);
  return bytes;
}

/** Undefined if the bytes are no valid head. */
export function parseAnswerHead(bytes: Uint8Array): AnswerHead | undefined {
  const byteLength = viewOf(bytes).getUint32(1);
  if (bytes[0] === 0) return { byteLength };
  if (byteLength !== 0) return undefined;
  return bytes[0] === 1 ? 'failed' : bytes[0] === 2 ? 'refused' : undefined;
}

function viewOf(bytes: Uint8Array): DataView {
  return new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
}

interface Reader {
  readonly target: Uint8Array;
  filled: number;
  /** The part of `filled` that was reported to `onPart`. */
  reported: number;
  readonly onPart: ((filledBytes: number) => void) | undefined;
  readonly resolve: () => void;
  readonly reject: (error: Error) => void;
}

export interface BufferedStreamOptions {
  readonly clock: Clock;
  /** Maximum amount of data that may arrive before `fill` asks for it. */
  readonly maxBacklogBytes: number;
  readonly onReceived: (byteLength: number) => void;
}

/** If more data than this waits for a reader, the sender has to wait, too. */
const PAUSE_BACKLOG_BYTES = 64 * 1024;
/**
 * Progress is reported for the first data in a buffer, and when it is full. In between it is reported after this number
 * of bytes or this time. Most pieces need no such report, which would wake the main thread.
 */
const REPORT_BYTES = 2 * 1024 * 1024;
const REPORT_MS = 50;

/**
 * The receiving half of a framed stream. Data goes directly into the buffer of the reader. Data that arrives before
 * `fill` is kept up to a limit. Data that arrives when the peer must not send closes the stream.
 */
export abstract class BufferedStream implements FramedStream {
  readonly #options: BufferedStreamOptions;
  readonly #backlog: Uint8Array[] = [];
  readonly #endListeners = new Set<(error: Error) => void>();
  #backlogBytes = 0;
  #isExpected = false;
  #isPaused = false;
  #maxBacklogBytes = 0;
  #wakeWriter = (): void => {};
  #cancelReport: (() => void) | undefined;
  protected reader: Reader | undefined;
  protected ended: Error | undefined;

  constructor(options: BufferedStreamOptions) {
    this.#options = options;
  }

  abstract get isOpen(): boolean;
  abstract send(bytes: Uint8Array, onPart?: () => void, isMoreComing?: boolean): Promise<void>;
  abstract abort(error: Error): void;
  abstract close(): void;
  /** Stops or continues to receive data. */
  protected abstract setPaused(isPaused: boolean): void;

  expect(isExpected: boolean, maxBytes: number = this.#options.maxBacklogBytes): void {
    this.#isExpected = isExpected;
    this.#maxBacklogBytes = isExpected ? maxBytes : 0;
    if (this.#backlogBytes > this.#maxBacklogBytes) this.abort(violation('sent data at the wrong time'));
  }

  fill(target: Uint8Array, onPart?: (filledBytes: number) => void): Promise<void> {
    if (this.reader) throw new TypeError('a stream is read by one at a time');
    if (this.ended) return Promise.reject(this.ended);
    if (target.byteLength === 0) return Promise.resolve();
    return new Promise((resolve, reject) => {
      this.reader = { target, filled: 0, reported: 0, onPart, resolve, reject };
      for (let chunk = this.#backlog.shift(); chunk; chunk = this.reader && this.#backlog.shift()) {
        const rest = this.#feed(chunk);
        this.#backlogBytes -= chunk.byteLength - rest.byteLength;
        if (rest.byteLength > 0) this.#backlog.unshift(rest);
      }
      if (!this.#isPaused || this.#backlogBytes > 0 || this.ended) return;
      this.#isPaused = false;
      this.setPaused(false);
    });
  }

  onEnd(listener: (error: Error) => void): () => void {
    if (this.ended) listener(this.ended);
    else this.#endListeners.add(listener);
    return () => void this.#endListeners.delete(listener);
  }

  /** Takes data that has arrived. `isBorrowed`: the next read overwrites it. */
  protected receive(chunk: Uint8Array, isBorrowed: boolean): void {
    if (this.ended) return;
    this.#options.onReceived(chunk.byteLength);
    if (!this.#isExpected) return this.abort(violation('sent data at the wrong time'));
    const rest = this.#feed(chunk);
    if (rest.byteLength === 0 || this.ended) return;
    this.#backlog.push(isBorrowed ? rest.slice() : rest);
    this.#backlogBytes += rest.byteLength;
    if (this.#backlogBytes > this.#maxBacklogBytes) return this.abort(violation('sent more data than requested'));
    if (this.#backlogBytes <= PAUSE_BACKLOG_BYTES || this.#isPaused) return;
    this.#isPaused = true;
    this.setPaused(true);
  }

  /** Data has arrived in the buffer of the reader. */
  protected receivedInPlace(reader: Reader, byteLength: number): void {
    this.#options.onReceived(byteLength);
    this.#advance(reader, byteLength);
  }

  protected end(error: Error): void {
    if (this.ended) return;
    this.ended = error;
    this.#cancelReport?.();
    this.#backlog.length = 0;
    this.reader?.reject(error);
    this.reader = undefined;
    this.#wakeWriter();
    for (const listener of this.#endListeners) listener(error);
    this.#endListeners.clear();
  }

  /** Waits until `mustWait` returns false. Call `wakeWriter` when that may have changed. */
  protected async waitToWrite(mustWait: () => boolean): Promise<void> {
    while (!this.ended && mustWait()) {
      await new Promise<void>((resolve) => {
        this.#wakeWriter = resolve;
      });
    }
    if (this.ended) throw this.ended;
  }

  protected wakeWriter(): void {
    this.#wakeWriter();
  }

  #feed(chunk: Uint8Array): Uint8Array {
    const { reader } = this;
    if (!reader) return chunk;
    const taken = Math.min(chunk.byteLength, reader.target.byteLength - reader.filled);
    reader.target.set(taken === chunk.byteLength ? chunk : chunk.subarray(0, taken), reader.filled);
    this.#advance(reader, taken);
    return chunk.subarray(taken);
  }

  #advance(reader: Reader, byteLength: number): void {
    reader.filled += byteLength;
    const isFull = reader.filled === reader.target.byteLength;
    const isDue = reader.reported === 0 || reader.filled - reader.reported >= REPORT_BYTES;
    if (isFull || isDue) this.#report(reader);
    else
      this.#cancelReport ??= this.#options.clock.after(REPORT_MS, () => {
        this.#cancelReport = undefined;
        if (this.reader) this.#report(this.reader);
      });
    if (this.reader !== reader || !isFull) return;
    this.reader = undefined;
    reader.resolve();
  }

  #report(reader: Reader): void {
    if (reader.reported === reader.filled) return;
    reader.reported = reader.filled;
    reader.onPart?.(reader.filled); // may abort
  }
}

function violation(what: string): SwarmError {
  return new SwarmError('SWARM_BAD_MESSAGE', `the peer ${what}`);
}

export function broken(what: string, cause?: unknown): SwarmError {
  return new SwarmError('SWARM_UNREACHABLE', what, { cause, canRetry: true });
}

export function asError(reason: unknown): Error {
  return reason instanceof Error ? reason : new Error(String(reason));
}
