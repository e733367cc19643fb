import { addChunk, createChunkSet, findDiffering, hasChunk } from '@quarry/content';
import type { ChunkFiles, PackDescriptor, WriteTarget } from '@quarry/content';
import { digestRangesOf, imageChunks, imageDefaults, ImageError } from '@quarry/image';
import type { ImageChunk, ImageRange } from '@quarry/image';
import type { Abortable, FileRange } from '@quarry/runtime';
import { createRangeCopier, type RangeCopier } from '@quarry/runtime/linux';
import type { ImageFile, ImageFileDeps } from './file-port.ts';

/** The places of some chunks of one pack in the copy, by their numbers. */
type Sources = ReadonlyMap<number, FileRange>;

/**
 * Caches the missing chunks of these ranges from a raw file of this host that has them at the same offsets. They are
 * compared with their digests, and then cloned or copied. No byte passes this thread.
 * @throws ImageError IMAGE_ORIGIN_DIFFERS; the errors of the copy, of `ImageFile.describe` and of the cache;
 * TypeError if the cache has no files
 */
export async function fillFromCopy(
  { cache, compute }: Pick<ImageFileDeps, 'cache' | 'compute'>,
  file: Pick<ImageFile, 'manifest' | 'describe'>,
  { fd, ranges }: { readonly fd: number; readonly ranges: readonly ImageRange[] },
  { signal }: Abortable,
): Promise<void> {
  const { chunkFiles } = cache;
  if (!chunkFiles) throw new TypeError('this cache has no files');
  const descriptorOf = await file.describe(undefined, { signal });
  const copier = createRangeCopier();
  for await (const batch of inBatches(imageChunks(file.manifest, descriptorOf, ranges)))
    for (const [descriptor, chunks] of Map.groupBy(batch, (chunk) => chunk.descriptor)) {
      if (!descriptor) continue;
      const present = cache.present(descriptor.id);
      const missing = chunks.filter(({ chunk }) => !present || !hasChunk(present, chunk));
      if (missing.length === 0) continue;
      const sources = new Map(missing.map(({ chunk, offset, length }) => [chunk, { fd, position: offset, length }]));
      const digests = await digestRangesOf(compute)([...sources.values()]);
      const [differing] = findDiffering(descriptor, [...sources.keys()], digests);
      if (differing !== undefined) {
        const message = `the copy on this host differs from the image at byte ${sources.get(differing)?.position}`;
        throw new ImageError('IMAGE_ORIGIN_DIFFERS', message);
      }
      await cacheChunks({ chunkFiles, copier }, descriptor, sources, { signal });
    }
}

async function* inBatches(chunks: AsyncIterable<ImageChunk>): AsyncGenerator<ImageChunk[]> {
  let batch: ImageChunk[] = [];
  for await (const chunk of chunks) {
    batch.push(chunk);
    if (batch.length < imageDefaults.chunksPerBatch) continue;
    yield batch;
    batch = [];
  }
  yield batch;
}

async function cacheChunks(
  { chunkFiles, copier }: { readonly chunkFiles: ChunkFiles; readonly copier: RangeCopier },
  { id, chunkCount, chunksPerPiece }: PackDescriptor,
  sources: Sources,
  { signal }: Abortable,
): Promise<void> {
  const chunks = createChunkSet(chunkCount);
  for (const chunk of sources.keys()) addChunk(chunks, chunk);
  const first = Math.floor(Math.min(...sources.keys()) / chunksPerPiece) * chunksPerPiece;
  const end = Math.min(chunkCount, Math.ceil((Math.max(...sources.keys()) + 1) / chunksPerPiece) * chunksPerPiece);
  // The write is short, so it ignores a recall of its files.
  const write = async ({ fds, positions, isWanted, isWritten }: WriteTarget): Promise<void> => {
    const wanted = [...sources].filter(([chunk]) => isWanted[chunk - first]);
    for (const [fd, ofFile] of Map.groupBy(wanted, ([chunk]) => fds[chunk - first] as number)) {
      const copies = ofFile.map(([chunk, source]) => ({ ...source, to: positions[chunk - first] as number }));
      await copier.copy(fd, copies);
      for (const [chunk] of ofFile) Atomics.store(isWritten, chunk - first, 1);
    }
  };
  await chunkFiles.fill(id, { first, count: end - first, chunks }, write, { signal });
}
