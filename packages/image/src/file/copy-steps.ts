import type { ImageHash, Manifest } from '@quarry/content';
import { createBufferAllocator, createSemaphore, type AbortOptions } from '@quarry/runtime';
import { copyLent, createChunkReader, readLent, type ChunkReaderDeps } from '../chunk-reader.ts';
import { ImageError } from '../image-error.ts';
import { createDescriptorCache, imageSteps, type ImageStep, type VerifiedStep } from '../image-steps.ts';
import { imageDefaults } from '../options.ts';
import type { Compute } from '../threads/compute.ts';
import { createImageHasher } from '../threads/image-hasher.ts';
import type { PartFile } from './part-file.ts';
import type { RebuildOptions, RebuildReport } from './rebuild-image.ts';

type Rebuilt = Pick<RebuildReport, 'writtenBytes' | 'healedChunks'>;

type CopyTarget = Pick<PartFile, 'fd' | 'write'>;

/**
 * Writes all steps of an image into its file, several at once. If the store lends its files, other threads copy them.
 * Otherwise, or if that fails, the steps are read, hashed and written here, which reports the error and fetches bad
 * chunks again. When this ends, no work is under way.
 */
export async function copySteps(
  deps: ChunkReaderDeps & { readonly compute: Compute; readonly file: CopyTarget },
  manifest: Manifest,
  options: RebuildOptions,
): Promise<Rebuilt> {
  const { file } = deps;
  const { signal, onProgress } = options;
  const { imageBytes } = manifest;
  const { stepBytes, concurrentSteps, concurrentCopies } = imageDefaults;
  const reader = createChunkReader(deps, { signal, manifest });
  const reading = createSemaphore(concurrentSteps); // limits the steps that need a buffer
  const buffers = createBufferAllocator({ bufferBytes: stepBytes }).openPool();
  let writtenBytes = 0;

  const copyHere = async (step: ImageStep): Promise<void> => {
    const bytes = buffers.take().subarray(0, step.length);
    await reader.read(step, bytes);
    await writeStep(file, bytes, step.offset);
    buffers.give(bytes);
  };
  const copy = async (step: ImageStep): Promise<ImageStep> => {
    const { parts } = step;
    if (parts.length === 0) return step;
    if (!(await copyLent(deps, step, file.fd, { signal }))) {
      signal?.throwIfAborted();
      await reading.run(() => copyHere(step), { signal });
    }
    for (const { length } of parts) writtenBytes += length;
    return step;
  };
  for await (const { offset, length } of mapSteps(deps, manifest, copy, { concurrency: concurrentCopies, signal }))
    onProgress?.({ rebuiltBytes: offset + length, imageBytes });
  return { writtenBytes, healedChunks: reader.healedChunks };
}

/**
 * Reads an image in order, and passes all data except zeros to `onData`. The buffer is used again when that has
 * resolved. Every chunk is hashed, and with `expectedHash` also the whole image. With `compute`, other threads read and
 * hash the chunks if they can.
 * @throws ImageError IMAGE_HASH_MISMATCH after the last data; those of ChunkReader
 */
export async function readSteps(
  deps: ChunkReaderDeps,
  manifest: Manifest,
  { signal, expectedHash, onProgress, compute }: RebuildOptions & { readonly compute?: Compute },
  onData?: (bytes: Uint8Array, offset: number) => Promise<void>,
): Promise<Rebuilt> {
  const { stepBytes, concurrentSteps: concurrency } = imageDefaults;
  const reader = createChunkReader(deps, { signal, manifest });
  const buffers = (compute?.blocks ?? createBufferAllocator({ bufferBytes: stepBytes })).openPool();
  const hasher = expectedHash && createImageHasher(expectedHash.algorithm, manifest.imageBytes);
  const read = async (step: ImageStep): Promise<VerifiedStep> => {
    if (step.parts.length === 0) return { ...step, bytes: undefined };
    const bytes = buffers.take().subarray(0, step.length);
    const isRead = compute && (await readLent({ store: deps.store, compute }, step, bytes, { signal }));
    if (!isRead) await reader.read(step, bytes);
    return { ...step, bytes };
  };
  let writtenBytes = 0;
  try {
    for await (const { offset, length, bytes } of mapSteps(deps, manifest, read, { concurrency, signal })) {
      if (bytes) {
        await hasher?.update(bytes);
        await onData?.(bytes, offset);
        buffers.give(bytes);
        writtenBytes += length;
      } else await hasher?.updateZeros(length);
      onProgress?.({ rebuiltBytes: offset + length, imageBytes: manifest.imageBytes });
    }
    if (hasher) checkHash(manifest, expectedHash, await hasher.finish());
  } finally {
    await hasher?.discard();
  }
  return { writtenBytes, healedChunks: reader.healedChunks };
}

export async function writeStep(file: CopyTarget, bytes: Uint8Array, offset: number): Promise<void> {
  const { writeBytes } = imageDefaults;
  for (let at = 0; at < bytes.length; at += writeBytes)
    await file.write(bytes.subarray(at, at + writeBytes), offset + at);
}

/** Runs `work` for several steps at once, and yields the results in order. When this ends, no work is under way. */
async function* mapSteps<T>(
  deps: ChunkReaderDeps,
  manifest: Manifest,
  work: (step: ImageStep) => Promise<T>,
  { concurrency, signal }: AbortOptions & { readonly concurrency: number },
): AsyncGenerator<T, void, undefined> {
  const underWay: Promise<T>[] = [];
  try {
    for await (const step of imageSteps(manifest, createDescriptorCache(deps, manifest, { signal }))) {
      signal?.throwIfAborted();
      const working = work(step);
      working.catch(() => {}); // awaited in order, unless an earlier step fails
      if (underWay.push(working) >= concurrency) yield await (underWay.shift() as Promise<T>);
    }
    for (const working of underWay) {
      yield await working;
      signal?.throwIfAborted();
    }
  } finally {
    await Promise.allSettled(underWay);
  }
}

function checkHash(manifest: Manifest, expected: ImageHash, actual: ImageHash): void {
  if (expected.value === actual.value) return;
  const message = `the image from manifest ${manifest.id} has the ${expected.algorithm} hash ${actual.value} instead of ${expected.value}`;
  throw new ImageError('IMAGE_HASH_MISMATCH', message, {
    details: { manifest: manifest.id, algorithm: expected.algorithm, expected: expected.value, actual: actual.value },
  });
}
