import { ContentError, limits } from './limits.ts';
import type { ChunkerSpec } from './chunker.ts';
import { digestOf } from './digest.ts';
import { extentProblem, isShort, ZEROS } from './extents.ts';
import { manifestIdFrom, publicScope } from './ids.ts';
import type { DedupScope, PackId } from './ids.ts';
import type { ImageHash } from './image-key.ts';
import { encodeManifest } from './manifest.ts';
import type { ExtentTable, Manifest, PrivateBase } from './manifest.ts';
import { packLocator } from './pack-secret.ts';

const FIRST_EXTENTS = 64;

/**
 * Builds a manifest from an image's chunks, which must be added in order. Adjacent chunks are merged into extents. Only
 * the last chunk can be shorter than the chunker's minimum size.
 * @throws TypeError for a chunk that the chunker cannot produce, and CONTENT_TOO_LARGE if the image exceeds 16 TiB or
 *   the manifest limits
 */
export interface ManifestBuilder {
  /** Adds a run of zeros, which must consist of complete chunks unless it ends the image. */
  addZeros(length: number): void;
  /** Adds chunk number `chunk` of `pack`. `length` is the chunk's size in bytes. */
  addChunk(pack: PackId, chunk: number, length: number): void;
  /** Adds consecutive chunks of `pack`. `length` is their total size in bytes. */
  addChunks(
    pack: PackId,
    run: { readonly firstChunk: number; readonly chunkCount: number; readonly length: number },
  ): void;
  /**
   * Sets the secret of a private pack, either before or after its chunks are added. The secret is ignored if the
   * manifest uses no chunk of that pack.
   */
  addSecret(pack: PackId, secret: Uint8Array): void;
  /** Bytes added so far. */
  readonly imageBytes: number;
  /**
   * Returns a manifest of everything added so far, and can be called repeatedly. `hash` can be passed here because it
   * is usually known only after the entire image has been read.
   */
  build(options?: { readonly hash?: ImageHash | undefined }): Manifest;
}

export function createManifestBuilder(options: {
  readonly dedupScope: DedupScope;
  readonly chunker: ChunkerSpec;
  readonly hash?: ImageHash | undefined;
  /** The packs that count as borrowed if the image uses them. Their secrets must still be added with `addSecret`. */
  readonly privateBase?: PrivateBase | undefined;
}): ManifestBuilder {
  const { chunker, privateBase } = options;
  const columns = createColumns();
  const packs: PackId[] = [];
  const packIndex = new Map<PackId, number>();
  const knownSecrets = new Map<PackId, Uint8Array>();
  let imageBytes = 0;
  let hasEnded = false;

  // Validate before changing any state, so that a rejected call has no effect.
  const checkSpace = (length: number): void => {
    if (hasEnded)
      throw new TypeError(`cannot add data at byte ${imageBytes}: the previous chunk is short, so it must be the last`);
    if (imageBytes + length > limits.maxImageBytes) throw tooLarge('bytes', imageBytes + length, limits.maxImageBytes);
  };
  const addChunks: ManifestBuilder['addChunks'] = (pack, { firstChunk, chunkCount, length }) => {
    const areIntegers = Number.isInteger(firstChunk) && Number.isInteger(chunkCount) && Number.isInteger(length);
    if (!areIntegers || chunkCount < 1)
      throw new TypeError(`invalid chunk run: ${chunkCount} chunks starting at chunk ${firstChunk}, ${length} bytes`);
    const problem = extentProblem(chunker, { firstChunk, chunkCount, length, isLast: true });
    if (problem !== undefined) throw new TypeError(`a run of ${chunker.name} chunks ${problem}`);
    checkSpace(length);
    const index = packIndex.get(pack) ?? packs.length;
    if (index >= limits.maxManifestPacks) throw tooLarge('packs', index + 1, limits.maxManifestPacks);
    columns.append(imageBytes, index, firstChunk, chunkCount);
    if (index === packs.length) {
      packs.push(pack);
      packIndex.set(pack, index);
    }
    hasEnded = isShort(chunker, length / chunkCount, false);
    imageBytes += length;
  };

  return {
    addZeros(length) {
      if (!Number.isSafeInteger(length) || length < 1)
        throw new TypeError(`invalid length for a run of zeros: ${length} bytes`);
      checkSpace(length);
      columns.append(imageBytes, ZEROS, 0, 0);
      hasEnded = isShort(chunker, length, true);
      imageBytes += length;
    },
    addChunk: (pack, firstChunk, length) => addChunks(pack, { firstChunk, chunkCount: 1, length }),
    addChunks,
    addSecret(pack, secret) {
      if (options.dedupScope === publicScope)
        throw new TypeError('cannot add a pack secret: a public image can use only public packs');
      if (packLocator(secret) !== pack) throw new TypeError(`the secret does not belong to pack ${pack}`);
      knownSecrets.set(pack, new Uint8Array(secret));
    },
    get imageBytes() {
      return imageBytes;
    },
    build({ hash = options.hash } = {}) {
      const extents = columns.table(imageBytes);
      const secrets = new Map<PackId, Uint8Array>();
      for (const pack of packs) {
        const secret = knownSecrets.get(pack);
        if (secret) secrets.set(pack, secret);
      }
      const borrowed = new Set(secrets.keys().filter((pack) => privateBase?.packs.has(pack)));
      const withoutId = {
        imageBytes,
        dedupScope: options.dedupScope,
        chunker,
        hash,
        packs: [...packs],
        secrets,
        ...(privateBase && borrowed.size > 0 && { privateBase: { key: privateBase.key, packs: borrowed } }),
        extents,
      };
      return { id: manifestIdFrom(digestOf(encodeManifest(withoutId))), ...withoutId };
    },
  };
}

interface Columns {
  /** Appends a run of chunks or zeros at `offset`, merging it into the last extent if the two are contiguous. */
  append(offset: number, pack: number, chunk: number, chunkCount: number): void;
  table(imageBytes: number): ExtentTable;
}

function createColumns(): Columns {
  let count = 0;
  let offsets = new Float64Array(FIRST_EXTENTS);
  let packs = new Int32Array(FIRST_EXTENTS);
  let firstChunks = new Uint16Array(FIRST_EXTENTS);
  let chunkCounts = new Uint16Array(FIRST_EXTENTS);
  const grow = (): void => {
    const capacity = packs.length * 2;
    offsets = copyInto(new Float64Array(capacity), offsets);
    packs = copyInto(new Int32Array(capacity), packs);
    firstChunks = copyInto(new Uint16Array(capacity), firstChunks);
    chunkCounts = copyInto(new Uint16Array(capacity), chunkCounts);
  };
  return {
    append(offset, pack, chunk, chunkCount) {
      const last = count - 1;
      if (count > 0 && packs[last] === pack) {
        if (pack === ZEROS) return;
        if ((firstChunks[last] ?? 0) + (chunkCounts[last] ?? 0) === chunk) {
          chunkCounts[last] = (chunkCounts[last] ?? 0) + chunkCount;
          return;
        }
      }
      if (count >= limits.maxManifestExtents) throw tooLarge('extents', count + 1, limits.maxManifestExtents);
      if (count === packs.length) grow();
      offsets[count] = offset;
      packs[count] = pack;
      firstChunks[count] = chunk;
      chunkCounts[count] = chunkCount;
      count += 1;
    },
    table(imageBytes) {
      const ends = new Float64Array(count + 1);
      ends.set(offsets.subarray(0, count));
      ends[count] = imageBytes;
      return {
        count,
        offsets: ends,
        packs: packs.slice(0, count),
        firstChunks: firstChunks.slice(0, count),
        chunkCounts: chunkCounts.slice(0, count),
      };
    },
  };
}

function tooLarge(name: string, declared: number, limit: number): ContentError {
  return new ContentError('CONTENT_TOO_LARGE', `the image has ${declared} ${name}, but at most ${limit} are allowed`, {
    details: { what: 'manifest', declared, limit },
  });
}

function copyInto<T extends Float64Array | Int32Array | Uint16Array>(larger: T, values: T): T {
  larger.set(values);
  return larger;
}
