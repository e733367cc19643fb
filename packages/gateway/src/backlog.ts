import { copyBytes } from '@quarry/runtime';
import type { Spool, SpoolFile } from './spool.ts';

interface BacklogDeps {
  readonly spool: Spool | undefined;
  /** Called with each pushed buffer when it was taken, written to a file, or discarded. */
  readonly onDone: (bytes: Uint8Array) => void;
}

/** Overhead that is counted for each buffer, because a sender can make its buffers very small. */
const BUFFER_COST_BYTES = 1024;

/**
 * A queue of bytes. The oldest are in temporary files, and the newest in memory. Each file is freed when it has been
 * read, so the disk space depends on how far the reader is behind, and not on the length of the stream.
 */
export class Backlog {
  readonly #deps: BacklogDeps;
  /** The oldest file comes first. Only the last one can have room. */
  readonly #files: SpoolFile[] = [];
  readonly #buffers: Uint8Array[] = [];
  /** Bytes of the first buffer that were taken already. */
  #takenBytes = 0;
  #memoryBytes = 0;
  #isWriting = false;

  constructor(deps: BacklogDeps) {
    this.#deps = deps;
  }

  /** Includes the buffers that are being written, and the overhead of each buffer. */
  get memoryBytes(): number {
    return this.#memoryBytes;
  }

  /** Whether `take` has bytes now. Buffers in memory must not overtake those that are being written. */
  get canTake(): boolean {
    return this.#findUnreadFile() !== undefined || (!this.#isWriting && this.#buffers.length > 0);
  }

  push(bytes: Uint8Array): void {
    this.#buffers.push(bytes);
    this.#memoryBytes += costOf(bytes);
  }

  /**
   * Moves some of the oldest bytes into the start of `into`. Resolves to their number. Requires `canTake`. Calls must
   * not overlap.
   */
  async take(into: Uint8Array): Promise<number> {
    const file = this.#findUnreadFile();
    return file ? await this.#read(file, into) : this.#copy(into);
  }

  /**
   * Moves up to `maxBytes` from memory to a file, but at least one buffer. Resolves to false if the spool has no room.
   * Calls must not overlap.
   * @throws GatewayError GATEWAY_NO_SPOOL. Nothing more can be taken from memory then.
   */
  async spill(maxBytes: number): Promise<boolean> {
    let file = this.#files.at(-1);
    if (!file || file.capacityBytes() === 0) {
      file = await this.#deps.spool?.create();
      if (!file) return false;
      this.#files.push(file);
    }
    const buffers = this.#buffers.splice(0, countFitting(this.#buffers, Math.min(maxBytes, file.capacityBytes())));
    const untaken = buffers.map((bytes, index) => (index === 0 ? bytes.subarray(this.#takenBytes) : bytes));
    this.#takenBytes = 0;
    this.#isWriting = true;
    await file.append(untaken);
    this.#isWriting = false;
    this.#forget(buffers);
    return true;
  }

  /** Frees all memory and files. A running `spill` may still add a file. */
  clear(): void {
    this.#forget(this.#buffers.splice(0));
    for (const file of this.#files.splice(0)) void file.release();
  }

  #findUnreadFile(): SpoolFile | undefined {
    const [file] = this.#files;
    return file && file.unreadBytes() > 0 ? file : undefined;
  }

  async #read(file: SpoolFile, into: Uint8Array): Promise<number> {
    const readBytes = await file.read(into);
    if (file.unreadBytes() === 0 && file.capacityBytes() === 0) await this.#files.shift()?.release();
    return readBytes;
  }

  #copy(into: Uint8Array): number {
    let copiedBytes = 0;
    let wholeBuffers = 0;
    for (const bytes of this.#buffers) {
      const part = bytes.subarray(this.#takenBytes, this.#takenBytes + into.length - copiedBytes);
      copyBytes(part, into, copiedBytes);
      copiedBytes += part.length;
      this.#takenBytes += part.length;
      if (this.#takenBytes < bytes.length) break;
      this.#takenBytes = 0;
      wholeBuffers += 1;
    }
    this.#forget(this.#buffers.splice(0, wholeBuffers));
    return copiedBytes;
  }

  #forget(buffers: readonly Uint8Array[]): void {
    for (const bytes of buffers) {
      this.#memoryBytes -= costOf(bytes);
      this.#deps.onDone(bytes);
    }
  }
}

function costOf({ length }: Uint8Array): number {
  return length + BUFFER_COST_BYTES;
}

/** The number of leading buffers that fit into `maxBytes`. The first one always counts. */
function countFitting(buffers: readonly Uint8Array[], maxBytes: number): number {
  let totalBytes = 0;
  for (const [index, bytes] of buffers.entries()) {
    totalBytes += costOf(bytes);
    if (totalBytes > maxBytes) return Math.max(1, index);
  }
  return buffers.length;
}
