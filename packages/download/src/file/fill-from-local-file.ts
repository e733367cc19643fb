import { fstat } from 'node:fs';
import { promisify } from 'node:util';
import { addChunk, chunkLength, createChunkSet, findDiffering, hasChunk } from '@quarry/content';
import type { ChunkFiles, PackDescriptor, WriteTarget } from '@quarry/content';
import { digestRangesOf, imageDefaults, ImageError, imageRuns, offsetInImage } from '@quarry/image';
import type { ImageRange } from '@quarry/image';
import type { Abortable, FileRange } from '@quarry/runtime';
import { createRangeCopier, type RangeCopier } from '@quarry/runtime/linux';
import type { ImageFile, ImageFileDeps } from './file-port.ts';

/** Maps chunk indexes of one pack to their locations in the local raw file. */
type Sources = ReadonlyMap<number, FileRange>;

interface PlacedChunk {
  readonly descriptor: PackDescriptor;
  readonly chunk: number;
  /** Offset in the local raw file. */
  readonly position: number;
}

interface LocalFile {
  readonly fd: number;
  readonly ranges: readonly ImageRange[];
}

/**
 * Caches the missing chunks of the ranges from a local raw file that contains them at the same offsets. The chunks are
 * verified against their digests and then cloned or copied, without any data passing through this thread.
 * @throws ImageError IMAGE_ORIGIN_MISMATCH; I/O errors of the local file; the errors of `ImageFile.describe` and the
 *   cache; TypeError if the cache is not file-backed
 */
export async function fillFromLocalFile(
  { cache, compute }: Pick<ImageFileDeps, 'cache' | 'compute'>,
  file: Pick<ImageFile, 'manifest' | 'describe'>,
  { fd, ranges }: LocalFile,
  { signal }: Abortable,
): Promise<void> {
  const { chunkFiles } = cache;
  if (!chunkFiles) throw new TypeError('this cache is not file-backed');
  const descriptorOf = await file.describe(ranges, { signal });
  const copier = createRangeCopier();
  const readStamp = async (): Promise<bigint> => (await promisify(fstat)(fd, { bigint: true })).ctimeNs;
  for await (const batch of inBatches(imageRuns(file.manifest, descriptorOf, ranges)))
    for (const [descriptor, chunks] of Map.groupBy(batch, (chunk) => chunk.descriptor)) {
      const present = cache.present(descriptor.id);
      const missing = chunks.filter(({ chunk }) => !present || !hasChunk(present, chunk));
      if (missing.length === 0) continue;
      const sources: Sources = new Map(
        missing.map(({ chunk, position }) => [chunk, { fd, position, length: chunkLength(descriptor, chunk) }]),
      );
      const compare = async (): Promise<number | undefined> => {
        const digests = await digestRangesOf(compute)([...sources.values()]);
        return findDiffering(descriptor, [...sources.keys()], digests)[0];
      };
      const stamp = await readStamp();
      let differing = await compare();
      // A running read does not verify the chunks that arrive, so check again if the local file has changed meanwhile.
      const isStillValid = async (): Promise<boolean> => {
        if (stamp !== (await readStamp())) differing = await compare();
        return differing === undefined;
      };
      if (differing === undefined)
        await cacheChunks({ chunkFiles, copier, isStillValid }, descriptor, sources, { signal });
      if (differing === undefined) continue;
      const message = `the local file differs from the image at byte ${sources.get(differing)?.position}`;
      throw new ImageError('IMAGE_ORIGIN_MISMATCH', message);
    }
}

async function* inBatches(runs: ReturnType<typeof imageRuns>): AsyncGenerator<PlacedChunk[]> {
  let batch: PlacedChunk[] = [];
  for await (const run of runs) {
    const { descriptor, first, count } = run;
    for (let chunk = first; descriptor && chunk < first + count; chunk += 1) {
      batch.push({ descriptor, chunk, position: offsetInImage(descriptor, run, chunk) });
      if (batch.length < imageDefaults.chunksPerBatch) continue;
      yield batch;
      batch = [];
    }
  }
  yield batch;
}

interface CopyDeps {
  readonly chunkFiles: ChunkFiles;
  readonly copier: RangeCopier;
  /** Called after copying. If it returns false, the chunks are not marked as present. */
  readonly isStillValid: () => Promise<boolean>;
}

async function cacheChunks(
  { chunkFiles, copier, isStillValid }: CopyDeps,
  { id, chunkCount, chunksPerPiece }: PackDescriptor,
  sources: Sources,
  options: Abortable,
): Promise<void> {
  const chunks = createChunkSet(chunkCount);
  for (const chunk of sources.keys()) addChunk(chunks, chunk);
  const first = Math.floor(Math.min(...sources.keys()) / chunksPerPiece) * chunksPerPiece;
  const end = Math.min(chunkCount, Math.ceil((Math.max(...sources.keys()) + 1) / chunksPerPiece) * chunksPerPiece);
  // The write finishes quickly, so it ignores the cache's requests to return the file descriptors early.
  const write = async ({ fds, positions, isWanted, isWritten }: WriteTarget): Promise<void> => {
    const wanted = [...sources].filter(([chunk]) => isWanted[chunk - first]);
    for (const [fd, ofFile] of Map.groupBy(wanted, ([chunk]) => fds[chunk - first] as number)) {
      const copies = ofFile.map(([chunk, source]) => ({ ...source, to: positions[chunk - first] as number }));
      await copier.copy(fd, copies);
    }
    if (await isStillValid()) for (const [chunk] of wanted) Atomics.store(isWritten, chunk - first, 1);
  };
  await chunkFiles.fill(id, { first, count: end - first, chunks }, write, options);
}
