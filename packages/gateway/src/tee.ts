/**
 * One stream for two readers. The first gets every byte as fast as it asks. Bytes that the second has not read wait in
 * memory, and beyond `maxAheadBytes` in temporary files. If those are full or slow, the first reader waits. If one such
 * wait lasts `stallMs`, the second reader is dropped, and the first goes on alone.
 *
 * The source is read only while `first` is read. Both get the same buffers: neither may write into them.
 * `second` ends without an error only if `first` was read to the end of a source that ended without an error.
 */
import { BLOCK_OFFSET_BYTES, createBufferAllocator, type Clock } from '@quarry/runtime';
import { Backlog } from './backlog.ts';
import { GatewayError } from './gateway-error.ts';
import type { HostLoad } from './host-load.ts';
import type { Spool } from './spool.ts';

export interface TeeDeps {
  readonly clock: Clock;
  readonly spool?: Spool | undefined;
  readonly load?: HostLoad;
}

export interface TeeOptions {
  /** Bytes in memory that the second reader may be behind, before files are used. */
  readonly maxAheadBytes: number;
  /** Timeout for each wait of the first reader. */
  readonly stallMs: number;
  /** Called with each buffer of the source that both readers have released. */
  readonly onDone?: ((bytes: Uint8Array) => void) | undefined;
}

/** The first reader waits while the stream has more than this multiple of its share in memory. */
const MAX_SHARES = 3;
/** Maximum bytes per write. Larger writes use large folios, which take four times as long in a virtual machine. */
const WRITE_BYTES = 448 * 1024;
/** Bytes per read from a file. */
const READ_BYTES = 2 ** 20;

/** A stream gets at least this part of `maxAheadBytes`, however many there are. */
const MIN_SHARE = 1 / 16;
/** The streams of this process that keep bytes for a second reader. They share the memory. */
const keeping = new Set<Tee>();

export class Tee {
  /** To be read once. Rejects with the error of the source. */
  readonly first: AsyncIterable<Uint8Array>;
  /**
   * To be read once, or not at all. Rejects with the source's error, with GATEWAY_TEE_DROPPED after a stall, with
   * GATEWAY_NO_SPOOL if the disk fails, or with the reason given to `drop`.
   */
  readonly second: AsyncIterable<Uint8Array>;
  /** Called when the second reader is dropped after a stall. A reader that hangs would not notice that by itself. */
  onStall: (reason: GatewayError) => void = () => {};
  readonly #deps: TeeDeps;
  readonly #options: TeeOptions;
  readonly #backlog: Backlog;
  #isEnded = false;
  #isSpilling = false;
  #wasSpoolFull = false;
  #dropped: { readonly reason: unknown } | undefined;
  // Each reader waits for one thing at a time.
  #wakeFirst = (): void => {};
  #wakeSecond = (): void => {};
  /** How many readers have not released a buffer yet. */
  readonly #users = new WeakMap<Uint8Array, number>();
  /** Buffers for reading the files. They are reused, because the kernel has to map and clear each new one. */
  readonly #pool = createBufferAllocator({ bufferBytes: READ_BYTES }).openPool();

  constructor(source: AsyncIterable<Uint8Array>, deps: TeeDeps, options: TeeOptions) {
    this.#deps = deps;
    this.#options = options;
    this.#backlog = new Backlog({ spool: deps.spool, pool: this.#pool, onDone: this.done });
    this.first = this.#readFirst(source);
    this.second = this.#readSecond();
  }

  /** A reader releases a buffer. Buffers that are never released are left to the garbage collector. */
  readonly done = (bytes: Uint8Array): void => {
    this.#pool.give(bytes); // ignores buffers of the source
    const left = (this.#users.get(bytes) ?? 0) - 1;
    if (left > 0) return void this.#users.set(bytes, left);
    if (this.#users.delete(bytes)) this.#options.onDone?.(bytes);
  };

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
        this.#users.set(bytes, 2);
        if (this.#dropped) this.done(bytes);
        else this.#keep(bytes);
        yield bytes;
        // A fast source delivers megabytes in one turn of the event loop, but a file gets only one write per turn.
        if (this.#exceedsShares(1)) await nextTurn();
        if (this.#exceedsShares(MAX_SHARES)) await this.#awaitRoom();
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

  async *#readSecond(): AsyncGenerator<Uint8Array, void, undefined> {
    try {
      for (;;) {
        await this.#rest();
        if (this.#dropped) throw this.#dropped.reason;
        if (this.#backlog.canTake) {
          const bytes = await this.#backlog.take();
          this.#startSpilling(); // a file may have become free
          this.#wakeFirst();
          yield bytes;
        } else if (this.#isEnded && this.#backlog.memoryBytes === 0) return;
        else await new Promise<void>((resolve) => (this.#wakeSecond = resolve));
      }
    } finally {
      this.close();
    }
  }

  /**
   * Lets the first reader go first: waits for one turn of the event loop, and while the host is busy. That ends when
   * the spool is full, because the first reader then waits for the second.
   */
  async #rest(): Promise<void> {
    const { spool, load } = this.#deps;
    while (spool && !this.#wasSpoolFull && !this.#isEnded && !this.#dropped) {
      await nextTurn();
      if ((await load?.isBusy()) !== true) return;
    }
  }

  /** Whether this stream has more in memory than this multiple of its share. */
  #exceedsShares(shares: number): boolean {
    const shareBytes = this.#options.maxAheadBytes * Math.max(MIN_SHARE, 1 / Math.max(1, keeping.size));
    return !this.#dropped && this.#backlog.memoryBytes > shares * shareBytes;
  }

  /** Waits until a file or the second reader has taken the excess from memory. */
  async #awaitRoom(): Promise<void> {
    const { stallMs } = this.#options;
    const cancel = this.#deps.clock.after(stallMs, () => {
      const message = `the upload waited ${stallMs / 1000} s for this host's cache, and went on without it. Check the disk`;
      const reason = new GatewayError('GATEWAY_TEE_DROPPED', message);
      this.#fail(reason);
      this.onStall(reason);
    });
    this.#startSpilling(); // the share may have become smaller
    while (this.#exceedsShares(MAX_SHARES)) await new Promise<void>((resolve) => (this.#wakeFirst = resolve));
    cancel();
  }

  #keep(bytes: Uint8Array): void {
    keeping.add(this);
    this.#backlog.push(bytes);
    this.#startSpilling();
    this.#wakeSecond();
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
        if (!(await this.#backlog.spill(isFarBehind ? Infinity : WRITE_BYTES))) {
          this.#wasSpoolFull = true;
          break;
        }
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
