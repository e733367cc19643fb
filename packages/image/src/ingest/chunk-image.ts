import { chooseChunker, createChunker, fixed64k, limits, type Chunker, type ChunkerSpec } from '@quarry/content';
import type { AbortOptions } from '@quarry/runtime';
import { ImageError } from '../image-error.ts';
import { imageDefaults } from '../options.ts';
import type { Compute } from '../threads/compute.ts';
import type { ImageHasher } from '../threads/image-hasher.ts';
import type { ImageSource } from './ingest-port.ts';
import { shareOf } from './ingest-share.ts';
import { sourceBlocks, type SourceBytes } from './source-blocks.ts';

/** Receives the chunks of an image in order, in batches of about `batchBytes`. */
export interface ChunkSink {
  add(chunks: readonly Uint8Array[]): void;
  /**
   * Ends the batch, which is followed in the image by `zeroBytes` zeros. The sink calls `release` once it no longer
   * needs the chunks' buffers.
   */
  endBatch(release: () => void, zeroBytes: number): Promise<void>;
}

interface ChunkOptions extends AbortOptions {
  /** Whether the source is a raw image, which has fixed-size chunks regardless of its contents. */
  readonly isRawImage?: boolean | undefined;
}

/**
 * Reads the entire source and splits it into chunks. After each batch, `onBatch` receives the current position in the
 * image.
 */
export async function chunkImage(
  { blocks: pool }: Pick<Compute, 'blocks'>,
  source: Omit<ImageSource, 'dedupScope'>,
  sink: ChunkSink,
  options: ChunkOptions & { readonly hasher?: ImageHasher | undefined; readonly onBatch?: (readBytes: number) => void },
): Promise<{ readonly imageBytes: number; readonly chunker: ChunkerSpec }> {
  const { signal, hasher, onBatch, isRawImage = source.rawImageOf !== undefined } = options;
  const announced = source.imageBytes ?? limits.maxImageBytes;
  if (announced > limits.maxImageBytes) throw tooLarge(source, announced);
  let chunker: ChunkerSpec | undefined;
  let activeChunker: Chunker | undefined;
  /**
   * `readBytes` is the position in the image. `streamedBytes` is the position in the stream, which omits skipped zeros.
   */
  let readBytes = 0;
  let streamedBytes = 0;
  const skipped = [...(source.skipped ?? [])];
  const begin = (head: Uint8Array): Chunker => {
    // If the size is unknown, assume a multiple of the sector size, as for a disk image.
    chunker = isRawImage ? fixed64k : chooseChunker(head, source.imageBytes ?? limits.maxImageBytes);
    return createChunker(chunker);
  };
  const blockPool = pool.openPool();
  let blocks: Uint8Array[] = [];
  /** Settles when the hashing thread has consumed all blocks submitted so far. */
  let hashed: Promise<unknown> | undefined;
  let batchBytes = 0;
  const endBatch = async (zeroBytes = 0): Promise<void> => {
    const used = blocks;
    const usedHashed = hashed;
    const giveBack = (): void => {
      for (const block of used) {
        blockPool.give(block); // each pool ignores buffers that it does not own
        source.pool?.give(block);
      }
    };
    // If the hashing thread fails, `hasher.finish` reports the error and fails the ingest.
    const release = usedHashed ? () => void usedHashed.then(giveBack, giveBack) : giveBack;
    blocks = [];
    batchBytes = 0;
    await sink.endBatch(release, zeroBytes);
    onBatch?.(readBytes);
  };
  for await (const block of sourceBlocks(source, blockPool, signal)) {
    if (readBytes + block.length > announced) {
      if (source.imageBytes === undefined) throw tooLarge(source, readBytes + block.length);
      throw sizeMismatch(source, source.imageBytes, `at least ${readBytes + block.length}`);
    }
    activeChunker ??= begin(block);
    if (hasher?.isThreaded && block.buffer instanceof SharedArrayBuffer)
      hashed = (await hasher.updateWithoutCopy([{ source: block }])).damaged;
    else await hasher?.update(block);
    // A single block from the source can be much larger than a batch.
    for (let at = 0; at < block.length; at += imageDefaults.batchBytes) {
      const part = block.subarray(at, at + imageDefaults.batchBytes);
      sink.add(activeChunker.push(part));
      readBytes += part.length;
      batchBytes += part.length;
      if (at + part.length === block.length) blocks.push(block);
      streamedBytes += part.length;
      const [zeros] = skipped;
      if (zeros && streamedBytes >= zeros.afterBytes) {
        skipped.shift();
        readBytes += zeros.length;
        await hasher?.updateZeros(zeros.length);
        await endBatch(zeros.length);
      } else if (batchBytes >= shareOf(imageDefaults.batchBytes, imageDefaults.blockBytes)) await endBatch();
      await nextTurn();
    }
  }
  activeChunker ??= begin(new Uint8Array(0));
  sink.add(activeChunker.end());
  if (readBytes > 0) await endBatch();
  return { imageBytes: readBytes, chunker: chunker as ChunkerSpec };
}

/** Yields to the event loop, so that reads and writes can continue. */
function nextTurn(): Promise<void> {
  return new Promise((resolve) => setImmediate(resolve));
}

export function sizeMismatch({ ref }: SourceBytes, expected: number, actual: string): ImageError {
  return new ImageError('IMAGE_SIZE_MISMATCH', `image ${ref} has ${actual} bytes instead of the expected ${expected}`, {
    details: { ref, expected, actual },
    canRetry: true,
  });
}

function tooLarge({ ref }: SourceBytes, bytes: number): ImageError {
  return new ImageError('IMAGE_TOO_LARGE', `image ${ref} is larger than the maximum of ${limits.maxImageBytes} bytes`, {
    details: { ref, bytes, maxBytes: limits.maxImageBytes },
  });
}

/** Consecutive chunks of an image. Their buffers are reused once `onBatch` has resolved. */
export interface DigestedBatch {
  readonly chunks: readonly Uint8Array[];
  /** 32 bytes per chunk. An all-zero chunk has an all-zero digest. */
  readonly digests: Uint8Array;
}

export interface DigestedImage {
  readonly imageBytes: number;
  readonly chunker: ChunkerSpec['name'];
}

/**
 * Chunks and hashes an image exactly as an ingest would, but caches nothing. `onBatch` is called sequentially in image
 * order, with about 4 MiB per call.
 * @throws ImageError IMAGE_SOURCE_FAILED, IMAGE_THREAD_FAILED; errors from `onBatch`; the signal's reason
 */
export async function digestImage(
  { compute }: { readonly compute: Compute },
  source: SourceBytes & { readonly imageBytes: number },
  onBatch: (batch: DigestedBatch) => Promise<void> | void,
  options: ChunkOptions = {},
): Promise<DigestedImage> {
  let batch: Uint8Array[] = [];
  /** The batch that is being hashed or delivered while the next one is read. */
  let last: Promise<void> = Promise.resolve();
  const sink: ChunkSink = {
    add: (chunks) => void batch.push(...chunks),
    async endBatch(release) {
      const chunks = batch;
      const before = last;
      batch = [];
      if (chunks.length === 0) return;
      last = Promise.all([compute.digests(chunks), before])
        .then(([digests]) => onBatch({ chunks, digests }))
        .then(release);
      last.catch(() => {}); // awaited by the next batch, or at the end
      await before;
    },
  };
  try {
    const { imageBytes, chunker } = await chunkImage(compute, { ...source, skipped: undefined }, sink, options);
    await last;
    return { imageBytes, chunker: chunker.name };
  } finally {
    await last.catch(() => {}); // leave no batch in flight after an error
  }
}
