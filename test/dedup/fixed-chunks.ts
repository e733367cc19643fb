import { open } from 'node:fs/promises';

const chunkBytes = 64 * 1024;

/** Yields a file's chunks in order. Each buffer is valid only until the next is requested. */
export type Chunks = (path: string) => AsyncIterable<Buffer>;

/** Yields consecutive 64 KiB chunks. The last can be shorter. */
export async function* fixedChunks(path: string): AsyncGenerator<Buffer> {
  for await (const block of blocksOf(path, 64 * chunkBytes)) {
    for (let at = 0; at < block.length; at += chunkBytes) yield block.subarray(at, at + chunkBytes);
  }
}

/**
 * Yields full blocks, except for the last, even if the system returns short reads. Reuses one buffer for all blocks.
 */
export async function* blocksOf(path: string, blockBytes: number): AsyncGenerator<Buffer> {
  const file = await open(path);
  try {
    const buffer = Buffer.alloc(blockBytes);
    for (;;) {
      let filled = 0;
      while (filled < blockBytes) {
        const { bytesRead } = await file.read(buffer, filled, blockBytes - filled);
        if (bytesRead === 0) break;
        filled += bytesRead;
      }
      if (filled > 0) yield buffer.subarray(0, filled);
      if (filled < blockBytes) return;
    }
  } finally {
    await file.close();
  }
}
