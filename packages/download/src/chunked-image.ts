import { fixed64k, limits } from '@quarry/content';
import type { ExtentTable, Manifest, PackDescriptor, PackId } from '@quarry/content';
import { extentAtOffset, rangeNeeds } from '@quarry/image';
import { createDownload, type DownloadDeps } from './download.ts';
import { downloadDefaults, type DownloadNumbers } from './options.ts';
import { getDescriptors, noteParts } from './resolving/descriptors.ts';
import type { FoundManifest } from './resolving/find-image.ts';

const CHUNK_BYTES = fixed64k.maxBytes;

/** An image that was cut every 64 KiB. Chunk `i` begins at byte `i * 65536`; only the last one may be shorter. */
export interface ChunkedImage {
  /** 32 bytes for each chunk; all zero for a chunk of zeros. Each access makes a new list. */
  readonly digests: Uint8Array;
  /**
   * Yields the bytes of these chunks in this order, each checked against its digest. Missing chunks are
   * fetched from peers while the first ones are read. A chunk that is shorter than 64 KiB must come last.
   * With `isReused`, a buffer is valid only until the next one is requested.
   * @throws ImageError IMAGE_CHUNKS_ABSENT, IMAGE_CHUNK_BAD, IMAGE_STALLED, IMAGE_STORE_FAILED, IMAGE_NO_SPACE; the
   * signal's reason
   */
  read(chunks: Uint32Array, options?: { readonly isReused?: boolean }): AsyncGenerator<Uint8Array, void, undefined>;
  /** Bytes that finished reads have fetched from other hosts. */
  readonly fetched: Readonly<Record<'peer' | 'seeder', number>>;
}

/**
 * Opens an image by its signed manifest. Peers are asked for what this host does not have, the origin never. The signal
 * also ends reads. Undefined if the image was cut in another way, as compressed images are.
 * @throws ImageError IMAGE_UNKNOWN_PARTS, IMAGE_BAD_MANIFEST, IMAGE_STORE_FAILED, IMAGE_NO_SPACE; the signal's reason
 */
export async function openChunkedImage(
  deps: DownloadDeps,
  { record, manifest }: FoundManifest,
  { signal, ...numbers }: { readonly signal?: AbortSignal | undefined } & Partial<DownloadNumbers> = {},
): Promise<ChunkedImage | undefined> {
  if (manifest.cutter.name !== fixed64k.name) return undefined;
  const descriptorOf = await openDescriptors(deps, { record, manifest }, { ...numbers, signal });
  const fetched = { peer: 0, seeder: 0 };
  return {
    fetched,
    get digests() {
      return digestsOf(manifest, descriptorOf);
    },
    async *read(chunks, { isReused = false } = {}) {
      if (chunks.length === 0) return;
      const selection = selectChunks(manifest, chunks);
      const { ref } = record;
      const image = {
        ref,
        name: ref,
        imageBytes: selection.imageBytes,
        hash: undefined,
        format: undefined,
        version: '',
      };
      const find = async (): Promise<FoundManifest> => ({ record, manifest });
      const stream = await createDownload(deps, numbers).open(image, {}, { selection, find, signal });
      for await (const bytes of stream.bytes) {
        yield bytes;
        if (isReused) stream.recycle(bytes);
      }
      const { peer, seeder } = stream.bytesBySource();
      fetched.peer += peer;
      fetched.seeder += seeder;
    },
  };
}

/**
 * Gets the descriptors of an image, checks them against its manifest, and stores them with the record and the manifest.
 * @throws as `openChunkedImage`
 */
export async function openDescriptors(
  deps: DownloadDeps,
  { record, manifest }: FoundManifest,
  { signal, searchMs = downloadDefaults.searchMs }: { readonly signal?: AbortSignal | undefined; searchMs?: number },
): Promise<(pack: PackId) => PackDescriptor> {
  const descriptors = await getDescriptors(deps, manifest, { searchMs, signal });
  const descriptorOf = (pack: PackId): PackDescriptor => descriptors.get(pack) as PackDescriptor;
  await rangeNeeds(manifest, descriptorOf, { from: 0, to: manifest.imageBytes });
  await noteParts(deps, { record, manifest }, descriptors, { signal });
  return descriptorOf;
}

function digestsOf(
  { imageBytes, packs: names, extents }: Manifest,
  descriptorOf: (pack: PackId) => PackDescriptor,
): Uint8Array {
  const { digestBytes } = limits;
  const all = new Uint8Array(Math.ceil(imageBytes / CHUNK_BYTES) * digestBytes);
  for (let i = 0; i < extents.count; i += 1) {
    const pack = names[extents.packs[i] ?? -1];
    if (pack === undefined) continue;
    const first = (extents.firstChunks[i] ?? 0) * digestBytes;
    const part = descriptorOf(pack).digests.subarray(first, first + (extents.chunkCounts[i] ?? 0) * digestBytes);
    all.set(part, ((extents.offsets[i] ?? 0) / CHUNK_BYTES) * digestBytes);
  }
  return all;
}

/** The manifest of an image that would consist of these chunks, one after another. It keeps the id of the real one. */
function selectChunks(manifest: Manifest, chunks: Uint32Array): Manifest {
  const from = manifest.extents;
  const packs: PackId[] = [];
  const packIndexes = new Map<number, number>([[-1, -1]]);
  const columns = { offsets: [0], packs: [] as number[], firstChunks: [] as number[], chunkCounts: [] as number[] };
  let imageBytes = 0;
  for (const chunk of chunks) {
    const offset = chunk * CHUNK_BYTES;
    const extent = extentAtOffset(manifest, offset);
    const index = from.packs[extent] ?? -1;
    const isZeros = index === -1;
    if (!packIndexes.has(index)) packIndexes.set(index, packs.push(manifest.packs[index] as PackId) - 1);
    const pack = packIndexes.get(index) as number;
    const number = isZeros ? 0 : (from.firstChunks[extent] ?? 0) + (offset - (from.offsets[extent] ?? 0)) / CHUNK_BYTES;
    imageBytes += Math.min(CHUNK_BYTES, manifest.imageBytes - offset);

    const last = columns.packs.length - 1;
    const lastEnd = isZeros ? 0 : (columns.firstChunks[last] ?? 0) + (columns.chunkCounts[last] ?? 0);
    if (columns.packs[last] === pack && lastEnd === number) {
      columns.offsets[last + 1] = imageBytes;
      if (!isZeros) columns.chunkCounts[last] = (columns.chunkCounts[last] ?? 0) + 1;
    } else {
      columns.offsets.push(imageBytes);
      columns.packs.push(pack);
      columns.firstChunks.push(number);
      columns.chunkCounts.push(isZeros ? 0 : 1);
    }
  }
  const extents: ExtentTable = {
    count: columns.packs.length,
    offsets: Float64Array.from(columns.offsets),
    packs: Int32Array.from(columns.packs),
    firstChunks: Uint16Array.from(columns.firstChunks),
    chunkCounts: Uint16Array.from(columns.chunkCounts),
  };
  return { ...manifest, imageBytes, packs, extents };
}
