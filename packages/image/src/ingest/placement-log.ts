import { limits } from '@quarry/content';
import type { ManifestBuilder, PackId } from '@quarry/content';
import { ImageError } from '../image-error.ts';

const ZEROS = -1;
/** Values stored per run: the pack index or ZEROS, the first chunk, the chunk count and the length in bytes. */
const FIELDS = 4;
const FIRST_RUNS = 1024;

/**
 * Records the location of each chunk in image order. The manifest cannot be built directly, because a new pack has no
 * ID until it is full. Uses 32 bytes per run of zeros or consecutive chunks, up to a total of 128 MiB.
 * @throws ImageError IMAGE_TOO_LARGE if there are more runs than a manifest can hold
 */
export class PlacementLog {
  /** Assigns an index to each pack. A numeric key is the sequence number of a new pack. */
  readonly #indexes = new Map<PackId | number, number>();
  #runs = new Float64Array(FIELDS * FIRST_RUNS);
  #end = 0;

  addZeros(length: number): void {
    this.#add(ZEROS, 0, 0, length);
  }

  addChunk(pack: PackId | number, chunk: number, length: number): void {
    const index = this.#indexes.get(pack) ?? this.#indexes.size;
    this.#indexes.set(pack, index);
    this.#add(index, chunk, 1, length);
  }

  /** Adds all runs to a manifest builder, and returns the packs that they use. */
  replay(builder: Pick<ManifestBuilder, 'addZeros' | 'addChunks'>, newPacks: readonly PackId[]): readonly PackId[] {
    const packs = [...this.#indexes.keys()].map((key) => (typeof key === 'number' ? (newPacks[key] as PackId) : key));
    for (let at = 0; at < this.#end; at += FIELDS) {
      const [index = ZEROS, firstChunk = 0, chunkCount = 0, length = 0] = this.#runs.subarray(at, at + FIELDS);
      if (index === ZEROS) builder.addZeros(length);
      else builder.addChunks(packs[index] as PackId, { firstChunk, chunkCount, length });
    }
    return packs;
  }

  #add(index: number, chunk: number, count: number, length: number): void {
    const last = this.#runs.subarray(Math.max(0, this.#end - FIELDS), this.#end);
    const [lastIndex, lastFirst = 0, lastCount = 0, lastLength = 0] = last;
    if (lastIndex === index && lastFirst + lastCount === chunk)
      return last.set([index, lastFirst, lastCount + count, lastLength + length]);
    if (this.#end >= FIELDS * limits.maxManifestExtents) throw tooFragmented(limits.maxManifestExtents);
    if (this.#end === this.#runs.length)
      this.#runs = new Float64Array(this.#runs.buffer.transfer(2 * this.#runs.byteLength));
    this.#runs.set([index, chunk, count, length], this.#end);
    this.#end += FIELDS;
  }
}

function tooFragmented(maxExtents: number): ImageError {
  const message = `the image has more than ${maxExtents} separate runs of data or zeros, so Quarry cannot share it`;
  return new ImageError('IMAGE_TOO_LARGE', message, { details: { maxExtents } });
}
