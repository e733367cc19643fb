/**
 * Reads many ranges of an image from one download. That download fetches all chunks in parallel, so the start of a
 * range does not wait for the network.
 */
import type { ByteRange, Manifest, OpenedImage } from '@quarry/content';
import type { RangeBody } from '@quarry/gateway/ranges';

type Download = Pick<OpenedImage, 'bytes' | 'recycle'>;

/** Zeros need no I/O, so a long run of them would block the thread. */
const SKIPS_PER_TURN = 64;
/** A shorter run of zeros costs less to send than a further request. */
const MIN_HOLE_BYTES = 2 ** 20;

export class ForwardReader {
  readonly #reopen: () => Promise<Download>;
  #download: Download;
  #blocks: AsyncIterator<Uint8Array>;
  /** The unread part of the last block, and its position in the image. */
  #rest: Uint8Array = new Uint8Array(0);
  #position = 0;
  /** Whether a part of the last block was passed on. That part may be in use, so the block is never recycled. */
  #isSplit = false;

  /** Both downloads begin at the first byte of the image. */
  constructor(download: Download, reopen: () => Promise<Download>) {
    this.#download = download;
    this.#blocks = download.bytes[Symbol.asyncIterator]();
    this.#reopen = reopen;
  }

  /**
   * Resolves when the first bytes are ready. One range at a time. A range that begins before the end of the previous
   * one opens the download again.
   * @throws the errors of the download
   */
  async open({ offset, length }: ByteRange): Promise<RangeBody> {
    if (offset < this.#position) await this.#rewind();
    await this.#skipTo(offset);
    await this.#fill();
    const download = this.#download;
    const wholeBlocks = new WeakSet<Uint8Array>();
    return {
      bytes: this.#read(offset + length, wholeBlocks),
      recycle: (bytes) => {
        if (wholeBlocks.delete(bytes)) download.recycle(bytes);
      },
    };
  }

  async close(): Promise<void> {
    await this.#blocks.return?.();
  }

  async *#read(end: number, wholeBlocks: WeakSet<Uint8Array>): AsyncGenerator<Uint8Array, void, undefined> {
    while (this.#position < end) {
      await this.#fill();
      const bytes = this.#take(end);
      if (!this.#isSplit) wholeBlocks.add(bytes);
      yield bytes;
    }
  }

  async #skipTo(offset: number): Promise<void> {
    for (let skips = 1; this.#position < offset; skips += 1) {
      await this.#fill();
      const bytes = this.#take(offset);
      if (!this.#isSplit) this.#download.recycle(bytes);
      if (skips % SKIPS_PER_TURN === 0) await new Promise((resolve) => setImmediate(resolve));
    }
  }

  async #fill(): Promise<void> {
    while (this.#rest.length === 0) {
      const next = await this.#blocks.next();
      if (next.done === true) throw new TypeError(`the download has ended at byte ${this.#position}`);
      this.#rest = next.value;
      this.#isSplit = false;
    }
  }

  /** Returns the bytes of the last block that lie before `end`. */
  #take(end: number): Uint8Array {
    const bytes = this.#rest.subarray(0, end - this.#position);
    this.#rest = this.#rest.subarray(bytes.length);
    this.#position += bytes.length;
    if (this.#rest.length > 0) this.#isSplit = true;
    return bytes;
  }

  /** The old download ends after the new one has begun, so that the cache cannot evict the image in between. */
  async #rewind(): Promise<void> {
    const download = await this.#reopen();
    await this.close();
    this.#download = download;
    this.#blocks = download.bytes[Symbol.asyncIterator]();
    this.#rest = new Uint8Array(0);
    this.#position = 0;
  }
}

/** Returns ranges in ascending order that contain all bytes other than zeros. */
export function dataRangesOf({ imageBytes, extents }: Pick<Manifest, 'imageBytes' | 'extents'>): ByteRange[] {
  const ranges: { offset: number; length: number }[] = [];
  for (let i = 0; i < extents.count; i += 1) {
    if (extents.packs[i] === -1) continue;
    const offset = extents.offsets[i] ?? 0;
    const end = extents.offsets[i + 1] ?? imageBytes;
    const last = ranges.at(-1);
    if (last && offset - (last.offset + last.length) < MIN_HOLE_BYTES) last.length = end - last.offset;
    else ranges.push({ offset, length: end - offset });
  }
  return ranges;
}
