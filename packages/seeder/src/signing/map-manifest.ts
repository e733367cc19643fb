import { NOWHERE } from '@quarry/content';
import type { ForeignFile, PackStore } from '@quarry/content';
import { fillFromBlocks, type DescribedManifest } from '@quarry/download';
import { chunkPlaces, hasRun } from '@quarry/image';
import type { Compute, SparseSource, VerifiedStep } from '@quarry/image';
import type { Abortable, BufferPool } from '@quarry/runtime';

export interface MapOptions extends Abortable {
  /** The file with the bytes of `source`, if the seeder serves it in place. */
  readonly file: ForeignFile | undefined;
  /** Gets the buffers of `source` back. */
  readonly pool: BufferPool;
}

/**
 * Compares each chunk and each run of zeros of a manifest with the origin's bytes, and stores the missing chunks. A
 * pack that lies wholly in `file` is not copied: the store refers to the file after the whole image has passed.
 * @throws ImageError IMAGE_ORIGIN_DIFFERS; the errors of the origin and of the store
 */
export async function mapManifest(
  { store, compute }: { readonly store: PackStore; readonly compute: Compute },
  image: DescribedManifest,
  source: SparseSource,
  { signal, file, pool }: MapOptions,
): Promise<void> {
  const places = file && store.referPack ? chunkPlaces(image.manifest, (pack) => image.descriptors.get(pack)) : [];
  const referred = [...places.values()].filter(
    ({ descriptor, positions }) =>
      !positions.includes(NOWHERE) && !hasRun(store.present(descriptor.id), 0, descriptor.chunkCount),
  );
  async function* recycled(): AsyncGenerator<VerifiedStep, void, undefined> {
    for await (const block of blocksOf(source)) {
      yield block;
      if (block.bytes) pool.give(block.bytes);
    }
  }
  const skippedPacks = new Set(referred.map(({ descriptor }) => descriptor.id));
  await fillFromBlocks({ store, compute }, image, recycled(), { signal, skippedPacks });
  if (!file) return;
  for (const { descriptor, positions } of referred)
    await store.referPack?.(descriptor, { ...file, positions }, { signal });
}

/** The stream with its holes put back, as blocks without bytes. */
async function* blocksOf({ bytes, skipped }: SparseSource): AsyncGenerator<VerifiedStep, void, undefined> {
  const holes = [...skipped];
  let offset = 0;
  let streamedBytes = 0;
  for await (const block of bytes) {
    yield { offset, length: block.length, bytes: block };
    offset += block.length;
    streamedBytes += block.length;
    const [hole] = holes;
    if (!hole || streamedBytes < hole.afterBytes) continue;
    holes.shift();
    yield { offset, length: hole.length, bytes: undefined };
    offset += hole.length;
  }
}
