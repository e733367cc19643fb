/**
 * Splits one stream between two readers. The first reader receives every byte as fast as it can consume it. Data that
 * the second reader has not consumed yet is buffered in memory up to `maxAheadBytes`, and in temporary files beyond
 * that. If the spool is full or slow, the first reader blocks. If it blocks for too long, at a time or in total, the
 * second reader is dropped and the first continues without it.
 *
 * The source is read only while `first` is being read. The first reader receives the source's own buffers and must not
 * modify them. The second reader receives copies in large blocks, so it cannot affect what the first reader sees. The
 * second reader finishes without an error only if `first` was read to the end and the source did not fail.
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
  /** How many bytes are buffered in memory for the second reader before the tee spills to files. */
  readonly maxAheadBytes: number;
  /** How long the first reader can be blocked at a time before the second reader is dropped. */
  readonly stallMs: number;
  /**
   * The first reader can be blocked for a total of `stallMs` plus the time that its data so far would take at this
   * rate. Concurrent streams share the rate, because they share the disk.
   */
  readonly minBytesPerSecond: number;
  /** Called for each source buffer once the first reader has released it and the second reader no longer needs it. */
  readonly onDone?: ((bytes: Uint8Array) => void) | undefined;
}

/** The first reader blocks while its stream buffers more than this many times the stream's share of `maxAheadBytes`. */
const MAX_SHARES = 3;
/**
 * Maximum bytes per write. Larger writes use large folios in the page cache, which makes them four times slower in a
 * VM.
 */
const WRITE_BYTES = 448 * 1024;
/**
 * The second reader is woken once this fraction of the stream's memory share is buffered. Waking it for every buffer
 * would be more expensive.
 */
const WAKE_SHARES = 1 / 16;

/** Each stream is guaranteed this fraction of `maxAheadBytes`, regardless of the number of streams. */
const MIN_SHARE = 1 / 16;
const BLOCKED_MS = 1000;
/** All streams in this process that are buffering data for a second reader. They share one memory budget. */
const bufferingTees = new Set<Tee>();

export class Tee {
  /** The stream for the first reader. It can be iterated only once, and rejects if the source fails. */
  readonly first: AsyncIterable<Uint8Array>;
  /** Called when the second reader is dropped after a stall, because a hung reader would not notice that on its own. */
  onStall: (reason: GatewayError) => void = () => {};
  /** Called when the first reader has been blocked for `BLOCKED_MS`, which is before that counts as a stall. */
  onBlocked: () => void = () => {};
  readonly #deps: TeeDeps;
  readonly #options: TeeOptions;
  readonly #backlog: Backlog;
  /** How much longer the first reader can be blocked in total. */
  #waitBudgetMs: number;
  #isEnded = false;
  #isSpilling = false;
  #dropped: { readonly reason: unknown } | undefined;
  // One callback per reader is enough, because a reader waits for only one event at a time.
  #wakeFirst = (): void => {};
  #wakeSecond = (): void => {};
  /** Buffers that have been released by either the first reader or the backlog, but not yet by both. */
  readonly #halfDone = new WeakSet<Uint8Array>();

  constructor(source: AsyncIterable<Uint8Array>, deps: TeeDeps, options: TeeOptions) {
    this.#deps = deps;
    this.#options = options;
    this.#waitBudgetMs = options.stallMs;
    this.#backlog = new Backlog({ spool: deps.spool, onDone: this.done });
    this.first = this.#readFirst(source);
  }

  /**
   * Releases a buffer on behalf of the first reader. Call at most once per buffer. Buffers that are never released are
   * left to the garbage collector.
   */
  readonly done = (bytes: Uint8Array): void => {
    if (this.#halfDone.delete(bytes)) this.#options.onDone?.(bytes);
    else this.#halfDone.add(bytes);
  };

  /**
   * Yields the stream to the second reader in buffers from `pool`. Every buffer except the last is full. Call at most
   * once.
   * @throws the source's error; GatewayError GATEWAY_TEE_DROPPED after a stall, or GATEWAY_NO_SPOOL if the disk fails;
   *   the reason passed to `drop`
   */
  async *readSecond(pool: BufferPool): AsyncGenerator<Uint8Array, void, undefined> {
    let block: Uint8Array | undefined;
    try {
      while (await this.#awaitBacklog()) {
        block = pool.take();
        let filledBytes = 0;
        while (filledBytes < block.length && (await this.#awaitBacklog())) {
          // Check again, because a spill to disk could have started since the wait ended.
          if (this.#backlog.canTake) filledBytes += await this.#backlog.take(block.subarray(filledBytes));
          this.#startSpilling(); // reading might have freed a spool file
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

  /** Fails the second reader with `reason`, unless the first reader has already consumed the entire stream. */
  drop(reason: unknown): void {
    if (!this.#isEnded) this.#fail(reason);
  }

  /** Signals that the second reader needs no more data, and removes the temporary files. */
  close(): void {
    this.#fail(new GatewayError('GATEWAY_TEE_DROPPED', 'the second reader stopped'));
  }

  async *#readFirst(source: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array, void, undefined> {
    try {
      for await (const bytes of source) {
        if (this.#dropped) this.done(bytes);
        else this.#keep(bytes);
        yield bytes;
        // Yield to the event loop so that spilling can keep up. A fast source can deliver megabytes per event loop
        // iteration, but only one file write completes in each.
        if (this.#exceedsShares(1)) await nextTurn();
        if (this.#exceedsShares(MAX_SHARES)) await this.#awaitSpace();
      }
      this.#isEnded = true;
      this.#wakeSecond();
    } catch (error) {
      this.#fail(error);
      throw error;
    } finally {
      this.drop(new GatewayError('GATEWAY_TEE_DROPPED', 'the reader stopped before the end of the stream'));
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

  /** Whether this stream is buffering more than `shares` times its share of the memory budget. */
  #exceedsShares(shares: number): boolean {
    const shareBytes = this.#options.maxAheadBytes * Math.max(MIN_SHARE, 1 / Math.max(1, bufferingTees.size));
    return !this.#dropped && this.#backlog.memoryBytes > shares * shareBytes;
  }

  /** Waits until the excess data in memory has been spilled to a file or consumed by the second reader. */
  async #awaitSpace(): Promise<void> {
    const { clock } = this.#deps;
    const beganMs = clock.now();
    const cancel = clock.after(Math.max(0, Math.min(this.#options.stallMs, this.#waitBudgetMs)), () => {
      const message = "this host's cache could not keep up, so the upload continued without caching. Check the disk";
      const reason = new GatewayError('GATEWAY_TEE_DROPPED', message);
      this.#fail(reason);
      this.onStall(reason);
    });
    const cancelBlocked = clock.after(BLOCKED_MS, () => this.onBlocked());
    this.#startSpilling(); // this stream's memory share might have shrunk
    this.#wakeSecond();
    while (this.#exceedsShares(MAX_SHARES)) await new Promise<void>((resolve) => (this.#wakeFirst = resolve));
    cancel();
    cancelBlocked();
    this.#waitBudgetMs -= clock.now() - beganMs;
  }

  #keep(bytes: Uint8Array): void {
    bufferingTees.add(this);
    this.#waitBudgetMs += (1000 * bytes.length * bufferingTees.size) / this.#options.minBytesPerSecond;
    this.#backlog.push(bytes);
    this.#startSpilling();
    if (this.#exceedsShares(WAKE_SHARES)) this.#wakeSecond();
  }

  #startSpilling(): void {
    if (!this.#isSpilling && this.#exceedsShares(1)) void this.#spill();
  }

  /** Spills data to files until the stream is within its share of the memory budget or the spool is full. */
  async #spill(): Promise<void> {
    this.#isSpilling = true;
    try {
      while (this.#exceedsShares(1)) {
        // When far behind, write everything in one call. Small writes would never catch up, because each one is queued
        // separately.
        const isFarBehind = this.#backlog.memoryBytes > (MAX_SHARES - 1) * this.#options.maxAheadBytes;
        if (!(await this.#backlog.spill(isFarBehind ? Infinity : WRITE_BYTES))) break;
        this.#wakeFirst();
        this.#wakeSecond();
      }
    } catch (error) {
      this.#fail(error);
    }
    this.#isSpilling = false;
    if (this.#dropped) this.#backlog.clear(); // remove any file created since the drop
  }

  #fail(reason: unknown): void {
    if (this.#dropped) return;
    this.#dropped = { reason };
    bufferingTees.delete(this);
    this.#backlog.clear();
    this.#wakeFirst();
    this.#wakeSecond();
  }
}

function nextTurn(): Promise<void> {
  return new Promise((resolve) => setImmediate(resolve));
}

/**
 * Frees a buffer's memory immediately, leaving the buffer empty. It must not be read afterward. Does nothing if the
 * argument is a view into a larger buffer.
 *
 * Without this, a 512 MiB upload triggered 25 full garbage collections, which took a third of the upload's CPU time.
 */
export function freeBuffer({ buffer, byteOffset, byteLength }: Uint8Array): void {
  if (!(buffer instanceof ArrayBuffer)) return;
  // A buffer from `allocateBlock` starts at an offset, but does not share its memory with any other buffer.
  const isBlock = byteOffset === BLOCK_OFFSET_BYTES && byteOffset + byteLength === buffer.byteLength;
  if (isBlock || buffer.byteLength === byteLength) buffer.transfer(0);
}
