/**
 * Serves a sequence of ranges from a single download of an image. The download fetches all chunks in parallel, so the
 * start of each range does not wait for a network round trip.
 */
import type { ByteRange, Manifest, OpenedImage } from '@quarry/content';
import type { RangeBody } from '@quarry/gateway/ranges';

type Download = Pick<OpenedImage, 'bytes' | 'recycle'>;

/**
 * Yield to the event loop after this many skipped blocks. Zeros require no I/O, so a long run of them would block the
 * thread.
 */
const SKIPS_PER_TURN = 64;
/** Shorter runs of zeros are sent as data, because that is cheaper than an additional range request. */
const MIN_HOLE_BYTES = 2 ** 20;

export class ForwardReader {
  readonly #reopen: () => Promise<Download>;
  #download: Download;
  #blocks: AsyncIterator<Uint8Array>;
  /** The unread remainder of the current block, and its offset in the image. */
  #rest: Uint8Array = new Uint8Array(0);
  #position = 0;
  /**
   * Whether the current block was consumed in more than one part. An earlier part may still be in use, so a split block
   * is never recycled.
   */
  #isSplit = false;

  /** Both `download` and the downloads returned by `reopen` must start at the first byte of the image. */
  constructor(download: Download, reopen: () => Promise<Download>) {
    this.#download = download;
    this.#blocks = download.bytes[Symbol.asyncIterator]();
    this.#reopen = reopen;
  }

  /**
   * Opens a range and resolves when its first bytes are available. Only one range can be open at a time. A range that
   * starts before the end of the previous one reopens the download.
   * @throws any error from the download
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
      if (next.done === true) throw new TypeError(`the download ended unexpectedly at byte ${this.#position}`);
      this.#rest = next.value;
      this.#isSplit = false;
    }
  }

  /** Consumes and returns the bytes of the current block up to image offset `end`. */
  #take(end: number): Uint8Array {
    const bytes = this.#rest.subarray(0, end - this.#position);
    this.#rest = this.#rest.subarray(bytes.length);
    this.#position += bytes.length;
    if (this.#rest.length > 0) this.#isSplit = true;
    return bytes;
  }

  /** Opens the new download before closing the old one, so that the cache cannot evict the image in between. */
  async #rewind(): Promise<void> {
    const download = await this.#reopen();
    await this.close();
    this.#download = download;
    this.#blocks = download.bytes[Symbol.asyncIterator]();
    this.#rest = new Uint8Array(0);
    this.#position = 0;
  }
}

/** Returns ranges, in ascending order, that cover all non-zero bytes of the image. */
export function dataRangesOf(
  { imageBytes, extents }: Pick<Manifest, 'imageBytes' | 'extents'>,
  minHoleBytes: number = MIN_HOLE_BYTES,
): ByteRange[] {
  const ranges: { offset: number; length: number }[] = [];
  for (let i = 0; i < extents.count; i += 1) {
    if (extents.packs[i] === -1) continue;
    const offset = extents.offsets[i] ?? 0;
    const end = extents.offsets[i + 1] ?? imageBytes;
    const last = ranges.at(-1);
    if (last && offset - (last.offset + last.length) < minHoleBytes) last.length = end - last.offset;
    else ranges.push({ offset, length: end - offset });
  }
  return ranges;
}
