// An image in the store becomes a file that this process or another one writes.
import type { ImageHash, Manifest } from '@quarry/content';
import type { Random } from '@quarry/runtime';
import type { ChunkReaderDeps } from '../chunk-reader.ts';
import { dataBytesOf } from '../image-layout.ts';
import { createCompute, type Compute } from '../threads/compute.ts';
import { copySteps, readSteps, writeStep } from './copy-steps.ts';
import { createPartFile } from './part-file.ts';

export interface RebuildDeps extends ChunkReaderDeps {
  readonly random: Random;
  /** Where chunks are hashed. Default: one of its own, which ends with the rebuild. */
  readonly compute?: Compute | undefined;
}

export interface RebuildOptions {
  readonly signal?: AbortSignal | undefined;
  /** Called once per step (about 1 MiB of data, or a hole); must not throw. */
  readonly onProgress?: ((progress: RebuildProgress) => void) | undefined;
  /**
   * The expected hash of the whole image. Checking it reads every byte again.
   */
  readonly expectedHash?: ImageHash | undefined;
  /** Whether an existing file may be replaced. Default false. */
  readonly mayOverwrite?: boolean;
}

export interface RebuildProgress {
  readonly rebuiltBytes: number;
  readonly imageBytes: number;
}

export interface RebuildReport {
  readonly imageBytes: number;
  readonly writtenBytes: number;
  /** Chunks that were bad or gone in the store, and fetched again. */
  readonly healedChunks: number;
}

/**
 * Writes an image into a sparse file and hashes every chunk. The file gets its name only when it is complete. If the
 * process is killed, the next run for this destination removes the hidden file that it left.
 * @throws ImageError IMAGE_DESTINATION_EXISTS, IMAGE_DESTINATION_UNUSABLE, IMAGE_NO_SPACE, IMAGE_CHUNK_BAD,
 * IMAGE_CHUNKS_ABSENT, IMAGE_UNKNOWN_PARTS, IMAGE_BAD_MANIFEST, IMAGE_HASH_MISMATCH, IMAGE_STORE_FAILED; the signal's
 * reason
 */
export async function rebuildImage(
  deps: RebuildDeps,
  manifest: Manifest,
  destination: string,
  options: RebuildOptions = {},
): Promise<RebuildReport> {
  const { signal, expectedHash, mayOverwrite = false } = options;
  signal?.throwIfAborted();
  const reference = deps.store.reference(manifest.packs);
  const compute = deps.compute ?? createCompute();
  try {
    const fileBytes = manifest.imageBytes;
    const file = await createPartFile(deps, destination, {
      fileBytes,
      dataBytes: dataBytesOf(manifest),
      mayOverwrite,
    });
    try {
      const { writtenBytes, healedChunks } = expectedHash
        ? await readSteps(deps, manifest, options, (bytes, offset) => writeStep(file, bytes, offset))
        : await copySteps({ ...deps, compute, file }, manifest, options);
      signal?.throwIfAborted();
      await file.publish();
      return { imageBytes: fileBytes, writtenBytes, healedChunks };
    } finally {
      await file.discard();
    }
  } finally {
    reference.release();
    if (!deps.compute) await compute.close();
  }
}

/**
 * Compares an image in the store with its hash. The caller keeps its packs from eviction.
 * @throws ImageError IMAGE_HASH_MISMATCH, IMAGE_CHUNK_BAD, IMAGE_CHUNKS_ABSENT, IMAGE_BAD_MANIFEST; the signal's reason
 */
export async function checkImageHash(
  deps: ChunkReaderDeps & { readonly compute: Compute },
  manifest: Manifest,
  options: Omit<RebuildOptions, 'mayOverwrite'> & { readonly expectedHash: ImageHash },
): Promise<void> {
  await readSteps(deps, manifest, { ...options, compute: deps.compute });
}

export interface SendOptions {
  readonly signal?: AbortSignal | undefined;
  /** The whole image is read and hashed before the first byte is sent, because what was sent cannot be taken back. */
  readonly expectedHash?: ImageHash | undefined;
  /** Receives the bytes in order. Zeros are left out. The buffer is used again after the promise has resolved. */
  readonly onData: (bytes: Uint8Array, offset: number) => Promise<void>;
}

/**
 * Hands out an image that another process writes. Every chunk is checked first.
 * @throws ImageError as rebuildImage, without those of a destination; what `onData` throws; the signal's reason
 */
export async function sendImage(deps: ChunkReaderDeps, manifest: Manifest, options: SendOptions): Promise<void> {
  const { signal, expectedHash, onData } = options;
  const reference = deps.store.reference(manifest.packs);
  try {
    if (expectedHash) await readSteps(deps, manifest, { expectedHash, signal });
    await readSteps(deps, manifest, { signal }, onData);
  } finally {
    reference.release();
  }
}
