/**
 * One stream for two readers. The first gets every byte as fast as it asks. Bytes that the second has not read wait in
 * memory, and beyond `maxAheadBytes` in temporary files. If those are full or slow, the first reader waits. If one such
 * wait lasts `stallMs`, the second reader is dropped, and the first goes on alone.
 *
 * The source is read only while `first` is read. The first reader gets the buffers of the source, and must not write
 * into them. The second gets copies in large blocks of its own, so it cannot change what the first one reads.
 * It ends without an error only if `first` was read to the end of a source that ended without an error.
 */
import { BLOCK_OFFSET_BYTES, type BufferPool, type Clock } from '@quarry/runtime';
import { Backlog } from './backlog.ts';
import { GatewayError } from './gateway-error.ts';
import type { Spool } from './spool.ts';

export interface TeeDeps {
  readonly clock: Clock;
  readonly spool?: Spool | undefined;
}

export interface TeeOptions {
  /** Bytes in memory that the second reader may be behind, before files are used. */
  readonly maxAheadBytes: number;
  /** Timeout for each wait of the first reader. */
  readonly stallMs: number;
  /** Called with each buffer of the source that the first reader has released, and the second does not need. */
  readonly onDone?: ((bytes: Uint8Array) => void) | undefined;
}

/** The first reader waits while the stream has more than this multiple of its share in memory. */
const MAX_SHARES = 3;
/** Maximum bytes per write. Larger writes use large folios, which take four times as long in a virtual machine. */
const WRITE_BYTES = 448 * 1024;
/** The second reader wakes when this part of a share waits in memory. A turn for each buffer would cost more. */
const WAKE_SHARES = 1 / 16;

/** A stream gets at least this part of `maxAheadBytes`, however many there are. */
const MIN_SHARE = 1 / 16;
/** The streams of this process that keep bytes for a second reader. They share the memory. */
const keeping = new Set<Tee>();

export class Tee {
  /** To be read once. Rejects with the error of the source. */
  readonly first: AsyncIterable<Uint8Array>;
  /** Called when the second reader is dropped after a stall. A reader that hangs would not notice that by itself. */
  onStall: (reason: GatewayError) => void = () => {};
  readonly #deps: TeeDeps;
  readonly #options: TeeOptions;
  readonly #backlog: Backlog;
  #isEnded = false;
  #isSpilling = false;
  #dropped: { readonly reason: unknown } | undefined;
  // Each reader waits for one thing at a time.
  #wakeFirst = (): void => {};
  #wakeSecond = (): void => {};
  /** The buffers that either the first reader or the backlog has released. The other one still needs them. */
  readonly #halfDone = new WeakSet<Uint8Array>();

  constructor(source: AsyncIterable<Uint8Array>, deps: TeeDeps, options: TeeOptions) {
    this.#deps = deps;
    this.#options = options;
    this.#backlog = new Backlog({ spool: deps.spool, onDone: this.done });
    this.first = this.#readFirst(source);
  }

  /** The first reader releases a buffer, at most once. Other buffers are left to the garbage collector. */
  readonly done = (bytes: Uint8Array): void => {
    if (this.#halfDone.delete(bytes)) this.#options.onDone?.(bytes);
    else this.#halfDone.add(bytes);
  };

  /**
   * Yields the stream in buffers of `pool`. All but the last one are full. Call it once, or not at all.
   * @throws the source's error; GatewayError GATEWAY_TEE_DROPPED after a stall, GATEWAY_NO_SPOOL if the disk fails; the
   * reason given to `drop`
   */
  async *readSecond(pool: BufferPool): AsyncGenerator<Uint8Array, void, undefined> {
    let block: Uint8Array | undefined;
    try {
      while (await this.#awaitBacklog()) {
        block = pool.take();
        let filledBytes = 0;
        while (filledBytes < block.length && (await this.#awaitBacklog())) {
          // A write to a file may have begun since the wait ended.
          if (this.#backlog.canTake) filledBytes += await this.#backlog.take(block.subarray(filledBytes));
          this.#startSpilling(); // a file may have become free
          this.#wakeFirst();
        }
        const filled = block.subarray(0, filledBytes);
        block = undefined;
        yield filled;
      }
    } finally {
      if (block) pool.give(block);
      this.close();
    }
  }

  /** Ends the second reader, unless the first has read everything. */
  drop(reason: unknown): void {
    if (!this.#isEnded) this.#fail(reason);
  }

  /** The second reader wants nothing more. Removes the files. */
  close(): void {
    this.#fail(new GatewayError('GATEWAY_TEE_DROPPED', 'the second reader stopped'));
  }

  async *#readFirst(source: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array, void, undefined> {
    try {
      for await (const bytes of source) {
        if (this.#dropped) this.done(bytes);
        else this.#keep(bytes);
        yield bytes;
        // A fast source delivers megabytes in one turn of the event loop, but a file gets only one write per turn.
        if (this.#exceedsShares(1)) await nextTurn();
        if (this.#exceedsShares(MAX_SHARES)) await this.#awaitSpace();
      }
      this.#isEnded = true;
      this.#wakeSecond();
    } catch (error) {
      this.#fail(error);
      throw error;
    } finally {
      this.drop(new GatewayError('GATEWAY_TEE_DROPPED', 'the reader stopped before the end'));
    }
  }

  /** Waits until the backlog has bytes to take. Resolves to false at the end of the stream. */
  async #awaitBacklog(): Promise<boolean> {
    for (;;) {
      if (this.#dropped) throw this.#dropped.reason;
      if (this.#backlog.canTake) return true;
      if (this.#isEnded && this.#backlog.memoryBytes === 0) return false;
      await new Promise<void>((resolve) => (this.#wakeSecond = resolve));
    }
  }

  /** Whether this stream has more in memory than this multiple of its share. */
  #exceedsShares(shares: number): boolean {
    const shareBytes = this.#options.maxAheadBytes * Math.max(MIN_SHARE, 1 / Math.max(1, keeping.size));
    return !this.#dropped && this.#backlog.memoryBytes > shares * shareBytes;
  }

  /** Waits until a file or the second reader has taken the excess from memory. */
  async #awaitSpace(): Promise<void> {
    const { stallMs } = this.#options;
    const cancel = this.#deps.clock.after(stallMs, () => {
      const message = `the upload waited ${stallMs / 1000} s for this host's cache, and went on without it. Check the disk`;
      const reason = new GatewayError('GATEWAY_TEE_DROPPED', message);
      this.#fail(reason);
      this.onStall(reason);
    });
    this.#startSpilling(); // the share may have become smaller
    this.#wakeSecond();
    while (this.#exceedsShares(MAX_SHARES)) await new Promise<void>((resolve) => (this.#wakeFirst = resolve));
    cancel();
  }

  #keep(bytes: Uint8Array): void {
    keeping.add(this);
    this.#backlog.push(bytes);
    this.#startSpilling();
    if (this.#exceedsShares(WAKE_SHARES)) this.#wakeSecond();
  }

  #startSpilling(): void {
    if (!this.#isSpilling && this.#exceedsShares(1)) void this.#spill();
  }

  /** Moves bytes to files until the stream is within its share of the memory, or the spool is full. */
  async #spill(): Promise<void> {
    this.#isSpilling = true;
    try {
      while (this.#exceedsShares(1)) {
        // Many small writes would not catch up, because each of them waits its turn.
        const isFarBehind = this.#backlog.memoryBytes > (MAX_SHARES - 1) * this.#options.maxAheadBytes;
        if (!(await this.#backlog.spill(isFarBehind ? Infinity : WRITE_BYTES))) break;
        this.#wakeFirst();
        this.#wakeSecond();
      }
    } catch (error) {
      this.#fail(error);
    }
    this.#isSpilling = false;
    if (this.#dropped) this.#backlog.clear(); // a file may have been created since the drop
  }

  #fail(reason: unknown): void {
    if (this.#dropped) return;
    this.#dropped = { reason };
    keeping.delete(this);
    this.#backlog.clear();
    this.#wakeFirst();
    this.#wakeSecond();
  }
}

function nextTurn(): Promise<void> {
  return new Promise((resolve) => setImmediate(resolve));
}

/**
 * Frees the memory of a buffer at once. Waiting for the garbage collector made an upload of 512 MiB mark the whole heap
 * 25 times, a third of the upload's CPU time. The buffer is empty afterwards and must not be read. Does nothing for a
 * part of a larger buffer.
 */
export function freeBuffer({ buffer, byteOffset, byteLength }: Uint8Array): void {
  if (!(buffer instanceof ArrayBuffer)) return;
  // A buffer of allocateBlock begins at an offset, but shares its memory with no other.
  const isBlock = byteOffset === BLOCK_OFFSET_BYTES && byteOffset + byteLength === buffer.byteLength;
  if (isBlock || buffer.byteLength === byteLength) buffer.transfer(0);
}
