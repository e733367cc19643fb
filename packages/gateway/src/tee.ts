/**
 * One stream for two readers. The first gets every byte as fast as it asks, and never waits for the second. What the
 * second has not taken yet waits in memory, and beyond `maxAheadBytes` in a file. With `diskWaitMs`, the first reader
 * waits for that file when the memory is full.
 *
 * The source is read only while `first` is read. Both get the same buffers: neither may write into them.
 * `second` ends without an error only if `first` was read to the end of a source that ended without an error.
 */
import { BLOCK_OFFSET_BYTES, createBufferAllocator, type Clock } from '@quarry/runtime';
import { GatewayError } from './gateway-error.ts';
import type { HostLoad } from './host-load.ts';
import { READ_BYTES, type SpoolFile } from './spool.ts';

export interface TeeDeps {
  readonly openFile?: (() => Promise<SpoolFile>) | undefined;
  readonly load?: HostLoad;
  readonly clock?: Clock;
}

export interface TeeOptions {
  /** Bytes in memory that the second reader may be behind, before the file is begun. */
  readonly maxAheadBytes: number;
  /** Timeout for each wait for the file. Needs the clock. */
  readonly diskWaitMs?: number;
  /** Called with each buffer of the source that both readers have released. */
  readonly onDone?: ((bytes: Uint8Array) => void) | undefined;
}

/** Overhead that is counted for each buffer, because a sender can make its buffers very small. */
const BUFFER_COST_BYTES = 1024;
/** Once the file is in use, the memory limit is this multiple of `maxAheadBytes`. */
const MAX_UNSAVED = 4;
/** Maximum bytes per write. Larger writes use large folios, which take four times as long in a virtual machine. */
const WRITE_BYTES = 448 * 1024;

/** A stream gets at least this part of `maxAheadBytes`, however many there are. */
const MIN_SHARE = 1 / 16;
/** The streams of this process that keep bytes for a second reader. They share the memory. */
const keeping = new Set<Tee>();

export class Tee {
  /** To be read once. Rejects with the error of the source. */
  readonly first: AsyncIterable<Uint8Array>;
  /**
   * To be read once, or not at all. Rejects with the source's error, with GATEWAY_TEE_DROPPED or GATEWAY_NO_SPOOL if it
   * is too far behind, or with the reason given to `drop`.
   */
  readonly second: AsyncIterable<Uint8Array>;
  readonly #deps: TeeDeps;
  readonly #options: TeeOptions;
  /** In memory for the second reader. */
  #queue: Uint8Array[] = [];
  /** Buffers that come after `queue` and wait to be written to the file. */
  #unsaved: Uint8Array[] = [];
  #aheadBytes = 0;
  #unsavedBytes = 0;
  #file: Promise<SpoolFile> | undefined;
  #saving: Promise<void> | undefined;
  #isEnded = false;
  #dropped: { readonly reason: unknown } | undefined;
  // Each reader and the writer wait for one thing at a time.
  #wakeFirst = (): void => {};
  #wakeSecond = (): void => {};
  #wakeFile = (): void => {};
  /** How many readers have not released a buffer yet. */
  readonly #users = new WeakMap<Uint8Array, number>();
  /** Buffers for reading the file. They are reused, because the kernel has to map and clear each new one. */
  readonly #pool = createBufferAllocator({ bufferBytes: READ_BYTES }).openPool();

  constructor(source: AsyncIterable<Uint8Array>, deps: TeeDeps, options: TeeOptions) {
    this.#deps = deps;
    this.#options = options;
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

  /** The second reader wants nothing more. Removes the file. */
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
        // A fast source delivers megabytes in one turn of the event loop, but the file gets only one write per turn.
        if (this.#nextWriteCount() > 0) await nextTurn();
        if (this.#isNearlyFull()) await this.#awaitDisk();
      }
      this.#isEnded = true;
      this.#wakeSecond();
      this.#wakeFile();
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
        const bytes = this.#queue.shift();
        if (bytes) {
          const { length } = bytes; // a freed buffer has the length 0
          yield bytes;
          this.#aheadBytes -= length + BUFFER_COST_BYTES; // the reader held the buffer until now
        } else if (this.#file) {
          for await (const saved of (await this.#file).read(this.#pool)) {
            yield saved;
            await this.#rest();
          }
          return;
        } else if (this.#isEnded) return;
        else await new Promise<void>((resolve) => (this.#wakeSecond = resolve));
      }
    } finally {
      this.close();
    }
  }

  /**
   * Lets the first reader go first: waits for one turn of the event loop, and while the host is busy. Without a file
   * the second reader must keep up.
   */
  async #rest(): Promise<void> {
    const { openFile, load } = this.#deps;
    while (openFile && !this.#isEnded && !this.#dropped) {
      await nextTurn();
      if ((await load?.isBusy()) !== true) return;
    }
  }

  #isNearlyFull(): boolean {
    if (this.#dropped || this.#file === undefined) return false;
    const isOverShare = this.#unsavedBytes > (MAX_UNSAVED - 1) * this.#shareBytes();
    return isOverShare || this.#aheadBytes > (MAX_UNSAVED - 1) * this.#options.maxAheadBytes;
  }

  #shareBytes(): number {
    return this.#options.maxAheadBytes * Math.max(MIN_SHARE, 1 / Math.max(1, keeping.size));
  }

  /** On a busy host, a write can wait for a core or for the disk while the source delivers many megabytes. */
  async #awaitDisk(): Promise<void> {
    const { clock } = this.#deps;
    const { diskWaitMs } = this.#options;
    if (!clock || diskWaitMs === undefined) return;
    const cancel = clock.after(diskWaitMs, () => this.#fail(tooSlow()));
    this.#wakeFile(); // the share may have become smaller
    while (this.#isNearlyFull()) await new Promise<void>((resolve) => (this.#wakeFirst = resolve));
    cancel();
  }

  #keep(bytes: Uint8Array): void {
    const { openFile } = this.#deps;
    const { maxAheadBytes } = this.#options;
    this.#aheadBytes += bytes.length + BUFFER_COST_BYTES;
    keeping.add(this);
    if (this.#aheadBytes > this.#shareBytes() && !this.#file && openFile) {
      this.#file = openFile();
      this.#saving = this.#save(this.#file).catch((error: unknown) => this.#fail(error));
    }
    (this.#file ? this.#unsaved : this.#queue).push(bytes);
    if (this.#file) this.#unsavedBytes += bytes.length + BUFFER_COST_BYTES;
    this.#wakeFile();
    this.#wakeSecond();
    if (this.#aheadBytes > (this.#file ? MAX_UNSAVED : 1) * maxAheadBytes) this.#fail(tooSlow());
  }

  async #save(opening: Promise<SpoolFile>): Promise<void> {
    const opened = await opening;
    while (!this.#dropped) {
      const buffers = this.#unsaved.splice(0, this.#nextWriteCount());
      if (buffers.length > 0) {
        await opened.append(buffers);
        for (const bytes of buffers) {
          this.#aheadBytes -= bytes.length + BUFFER_COST_BYTES;
          this.#unsavedBytes -= bytes.length + BUFFER_COST_BYTES;
          this.done(bytes);
        }
        this.#wakeFirst();
      } else if (this.#isEnded) return opened.end();
      else await new Promise<void>((resolve) => (this.#wakeFile = resolve));
    }
  }

  /** The number of unsaved buffers that make the next write. 0 while more buffers can come and would fit into it. */
  #nextWriteCount(): number {
    // Many small writes would not catch up, because each of them waits its turn.
    if (this.#aheadBytes > (MAX_UNSAVED - 2) * this.#options.maxAheadBytes) return this.#unsaved.length;
    let room = Math.min(WRITE_BYTES, this.#shareBytes());
    const count = this.#unsaved.findIndex(({ length }) => {
      room -= length + BUFFER_COST_BYTES;
      return room < 0;
    });
    if (count >= 0) return Math.max(1, count);
    return this.#isEnded ? this.#unsaved.length : 0;
  }

  #fail(reason: unknown): void {
    if (this.#dropped) return;
    this.#dropped = { reason };
    keeping.delete(this);
    for (const bytes of [...this.#queue, ...this.#unsaved]) this.done(bytes);
    this.#queue = [];
    this.#unsaved = [];
    this.#wakeFirst();
    this.#wakeSecond();
    this.#wakeFile();
    const release = async (opened: SpoolFile): Promise<void> => {
      opened.fail(reason);
      await this.#saving;
      await opened.release();
    };
    this.#file?.then(release).catch(() => {}); // a file that could not be opened
  }
}

function tooSlow(): GatewayError {
  const message = 'the disk of the store is too slow for this stream, so the image was not stored. Check the disk';
  return new GatewayError('GATEWAY_TEE_DROPPED', message);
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
