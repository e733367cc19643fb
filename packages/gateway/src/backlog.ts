import { copyBytes } from '@quarry/runtime';
import type { Spool, SpoolFile } from './spool.ts';

interface BacklogDeps {
  readonly spool: Spool | undefined;
  /** Called for each pushed buffer once it has been consumed, written to a file, or discarded. */
  readonly onDone: (bytes: Uint8Array) => void;
}

/** Fixed overhead charged for each buffer, so that a sender cannot exceed the memory limit by sending tiny buffers. */
const BUFFER_COST_BYTES = 1024;

/**
 * A byte queue that holds its newest data in memory and its oldest data in temporary files. Each file is released as
 * soon as it has been read, so disk usage depends on how far the reader lags behind, not on the length of the stream.
 */
export class Backlog {
  readonly #deps: BacklogDeps;
  /** Spool files, oldest first. Only the last file can have free capacity. */
  readonly #files: SpoolFile[] = [];
  readonly #buffers: Uint8Array[] = [];
  /** Number of bytes already consumed from the first buffer. */
  #takenBytes = 0;
  #memoryBytes = 0;
  #isWriting = false;

  constructor(deps: BacklogDeps) {
    this.#deps = deps;
  }

  /** Memory in use, including the per-buffer overhead and any buffers that are being written to a file. */
  get memoryBytes(): number {
    return this.#memoryBytes;
  }

  /**
   * Whether `take` can return data now. To preserve the byte order, buffers in memory are unavailable while older
   * buffers are being written to a file.
   */
  get canTake(): boolean {
    return this.#findUnreadFile() !== undefined || (!this.#isWriting && this.#buffers.length > 0);
  }

  push(bytes: Uint8Array): void {
    this.#buffers.push(bytes);
    this.#memoryBytes += costOf(bytes);
  }

  /**
   * Moves some of the oldest bytes to the start of `into` and resolves to the number of bytes moved. Call only when
   * `canTake` is true. Calls must not overlap.
   */
  async take(into: Uint8Array): Promise<number> {
    const file = this.#findUnreadFile();
    return file ? await this.#read(file, into) : this.#copy(into);
  }

  /**
   * Moves up to `maxBytes`, but always at least one buffer, from memory to a file. Resolves to false if the spool is
   * full. Calls must not overlap.
   * @throws GatewayError GATEWAY_NO_SPOOL, after which the data in memory can no longer be consumed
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

  /** Releases all buffers and files. A `spill` that is still in progress can add another file afterward. */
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

/** Returns how many leading buffers fit in `maxBytes`. The first buffer is counted even if it is too large. */
function countFitting(buffers: readonly Uint8Array[], maxBytes: number): number {
  let totalBytes = 0;
  for (const [index, bytes] of buffers.entries()) {
    totalBytes += costOf(bytes);
    if (totalBytes > maxBytes) return Math.max(1, index);
  }
  return buffers.length;
}
