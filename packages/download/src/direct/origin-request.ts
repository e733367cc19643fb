import type { OriginImage } from '@quarry/content';
import type { ImageRange } from '@quarry/image';
import { recycleBlock, unlessAborted, type Abortable, type Clock } from '@quarry/runtime';
import type { LimitedOrigin } from './limited-origin.ts';
import { mismatchError } from './verified-steps.ts';

export interface OriginRequestDeps {
  readonly reader: LimitedOrigin;
  readonly image: OriginImage;
  readonly clock: Clock;
  /** Reports each increment of bytes received from the origin, including skipped bytes. */
  readonly onBytes: (bytes: number) => void;
}

/** A single request to the origin. It receives data only while a read is pending, and stays open between reads. */
export class OriginRequest {
  readonly range: ImageRange;
  /** Offset of the first byte that can still be read. */
  position: number;
  /** Offset of the first byte that has not been received yet. */
  receivedTo: number;
  /** The origin's time to first byte, excluding the wait on the rate limit. Undefined until the response starts. */
  firstByteMs: number | undefined;
  /** Whether the request is waiting on the origin rate limit. */
  isQueued = false;
  readonly #deps: OriginRequestDeps;
  readonly #closing = new AbortController();
  readonly #stream: AsyncIterator<Uint8Array>;
  /** The buffered data from `position` to `receivedTo`. */
  readonly #buffers: Uint8Array[] = [];
  #receiving: Promise<void> | undefined;
  #sentAtMs: number | undefined;
  #readers = 0;
  #onReader = (): void => {};
  #releaseSlot = (): void => {};

  constructor(deps: OriginRequestDeps, range: ImageRange) {
    this.#deps = deps;
    this.range = range;
    this.position = range.from;
    this.receivedTo = range.from;
    const stream = deps.reader.open(deps.image, {
      offset: range.from,
      length: range.to - range.from,
      signal: this.#closing.signal,
      onSkip: (bytes) => this.#noteSkipped(bytes),
      onQueued: (isQueued) => this.#noteQueued(isQueued),
      onSlot: (release) => (this.#releaseSlot = release),
    });
    this.#stream = stream[Symbol.asyncIterator]();
  }

  get isReading(): boolean {
    return this.#readers > 0;
  }

  get isClosed(): boolean {
    return this.#closing.signal.aborted;
  }

  /**
   * Returns a copy of a range that starts at or after `position`, and discards the data before it. Aborting the read
   * loses no data, but any other error closes the request.
   * @throws ImageError IMAGE_ORIGIN_MISMATCH; the origin's errors; the signal's reason
   */
  async read({ from, to }: ImageRange, { signal }: Abortable): Promise<Uint8Array> {
    this.#readers += 1;
    this.#onReader();
    try {
      for (this.#dropBefore(from); this.receivedTo < to; this.#dropBefore(from)) {
        this.#receiving ??= this.#receive();
        await unlessAborted(this.#receiving, { signal });
        signal.throwIfAborted();
      }
    } finally {
      this.#readers -= 1;
    }
    return Buffer.concat(this.#buffers, to - from);
  }

  /**
   * Releases the request's limiter slot until the next read. A request that has not been sent yet is closed instead.
   */
  pause(): void {
    if (this.#sentAtMs === undefined) this.close();
    else this.#releaseSlot();
  }

  close(reason: unknown = new Error('no more data is needed from Glance')): void {
    this.#closing.abort(reason);
    this.#onReader();
    this.#stream.return?.().catch(() => {}); // no read is waiting on the stream anymore
  }

  async #receive(): Promise<void> {
    const { from, to } = this.range;
    try {
      const bytes = await this.#next();
      const end = this.receivedTo + (bytes?.length ?? 0);
      // After the last byte, read on to the end of the stream. This releases the limiter slot, and some origins report
      // a changed image only at that point.
      const isTooLong = end > to || (end === to && (await this.#next()) !== undefined);
      if (!bytes || isTooLong)
        throw mismatchError({ ref: this.#deps.image.ref, offset: from, expected: to - from, actual: end - from });
      this.#buffers.push(bytes);
      this.receivedTo = end;
      this.#receiving = undefined;
    } catch (error) {
      this.close(error);
      throw error;
    }
  }

  async #next(): Promise<Uint8Array | undefined> {
    const next = await unlessAborted(this.#stream.next(), this.#closing);
    if (next.done) return undefined;
    this.#deps.onBytes(next.value.length);
    return next.value;
  }

  #dropBefore(offset: number): void {
    for (let first = this.#buffers[0]; first && this.position < offset; first = this.#buffers[0]) {
      const count = Math.min(first.length, offset - this.position);
      this.position += count;
      if (count < first.length) this.#buffers[0] = first.subarray(count);
      else recycleBlock(this.#buffers.shift() as Uint8Array);
    }
  }

  async #noteSkipped(bytes: number): Promise<void> {
    this.#deps.onBytes(bytes);
    if (this.isReading || this.isClosed) return;
    await new Promise<void>((resolve) => (this.#onReader = resolve));
  }

  /**
   * The limiter is consulted once before the request is sent and then once per received buffer, so the second wait
   * marks the start of the response.
   */
  #noteQueued(isQueued: boolean): void {
    const nowMs = this.#deps.clock.now();
    this.isQueued = isQueued;
    if (!isQueued) this.#sentAtMs ??= nowMs;
    else if (this.#sentAtMs !== undefined) this.firstByteMs ??= nowMs - this.#sentAtMs;
  }
}
