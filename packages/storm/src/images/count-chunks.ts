/**
 * Counts the chunks in image files. It shares no code with Quarry, because Quarry's statistics are checked against
 * these counts.
 */
import { createHash } from 'node:crypto';
import { open } from 'node:fs/promises';
import { promisify } from 'node:util';
import { zstdCompress } from 'node:zlib';
import type { Abortable } from '@quarry/runtime';

export interface ChunkCount {
  /** Number of distinct 64 KiB chunks that are not in the base image, excluding all-zero chunks. */
  readonly own: number;
  /** Size of those chunks after compression with zstd level 3. Quarry uses level 1, which compresses less. */
  readonly compressedBytes: number;
  /** Indexes of the base image's chunks that also appear in the file, in ascending order. */
  readonly shared: readonly number[];
}

/** Maps the SHA-1 of each chunk that is unique to a file to the chunk's index. */
export type ChunkIndex = ReadonlyMap<string, number>;

const CHUNK_BYTES = 64 * 1024;
const ZEROS = Buffer.alloc(CHUNK_BYTES);
/** Chunks per compression batch, four times as many as Quarry uses. */
const COMPRESSED_TOGETHER = 64;

export async function countChunks(
  path: string,
  baseImage: ChunkIndex | undefined,
  options: Abortable,
): Promise<{ readonly count: ChunkCount; readonly index: ChunkIndex }> {
  const index = new Map<string, number>();
  const shared = new Set<number>();
  const batch: Buffer[] = [];
  let compressedBytes = 0;
  const flush = async (): Promise<void> => {
    compressedBytes += (await promisify(zstdCompress)(Buffer.concat(batch.splice(0)))).length;
  };
  for await (const block of readBlocks(path, options))
    for (let at = 0; at < block.length; at += CHUNK_BYTES) {
      const chunk = block.subarray(at, at + CHUNK_BYTES);
      if (chunk.equals(ZEROS)) continue;
      const digest = createHash('sha1').update(chunk).digest('base64');
      const known = baseImage?.get(digest);
      if (known !== undefined) shared.add(known);
      if (known !== undefined || index.has(digest)) continue;
      index.set(digest, index.size);
      if (batch.push(Buffer.from(chunk)) === COMPRESSED_TOGETHER) await flush();
    }
  await flush();
  return { index, count: { own: index.size, compressedBytes, shared: [...shared].toSorted((a, b) => a - b) } };
}

/** Yields a file in 1 MiB blocks. The buffer is reused, so each block overwrites the previous one. */
async function* readBlocks(path: string, { signal }: Abortable): AsyncGenerator<Buffer, void, undefined> {
  await using file = await open(path, 'r');
  const buffer = Buffer.allocUnsafe(16 * CHUNK_BYTES);
  for (;;) {
    signal.throwIfAborted();
    const { bytesRead } = await file.read(buffer, 0, buffer.length);
    if (bytesRead === 0) return;
    yield buffer.subarray(0, bytesRead);
  }
}
