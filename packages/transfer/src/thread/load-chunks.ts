/**
 * Reads chunks that were written past the page cache back into `BlockMemory`. The read is asynchronous, because it
 * queues behind the download's writes.
 */
import { closeSync, constants, readv } from 'node:fs';
import { promisify } from 'node:util';
import type { ChunkFile } from '@quarry/content';
import { PAGE_BYTES, reopenDirect } from '@quarry/runtime/direct-io';
import { offerChunk, releaseSlot, takeSlot } from '../block-memory.ts';
import type { BlockMemory } from '../block-memory.ts';
import { bytesOf } from '../segment-layout.ts';
import type { SegmentLayout } from '../segment-layout.ts';
import { diskTurns } from './direct-writer.ts';

/** 1 MiB, so that many responses can read ahead without replacing the chunks of the others. */
const MAX_SLOTS = 4;
const readParts = promisify(readv);

/** Written chunks, starting at `first`, that are adjacent in the file and fit in one slot. */
interface Part {
  readonly first: number;
  readonly count: number;
  readonly bytes: Uint8Array;
}

/** `countAt` returns how many adjacent chunks, starting with the given one, make up a block. Never rejects. */
export async function loadChunks(
  memory: BlockMemory,
  layout: SegmentLayout,
  file: ChunkFile,
  { first, countAt }: { readonly first: number; readonly countAt: (chunk: number) => number },
): Promise<void> {
  const start = file.positions[first] ?? 0;
  const parts: Part[] = [];
  for (let chunk = first; parts.length < MAX_SLOTS;) {
    const isAdjacent =
      file.fds[chunk] === file.uncachedFd && file.positions[chunk] === start + bytesOf(layout, first, chunk - first);
    const count = isAdjacent ? countAt(chunk) : 0;
    const length = bytesOf(layout, chunk, count);
    const slot = count > 0 && start % PAGE_BYTES === 0 && length % PAGE_BYTES === 0 && takeSlot(memory);
    if (!slot) break;
    parts.push({ first: chunk, count, bytes: slot.subarray(0, length) });
    chunk += count;
  }
  if (parts.length === 0) return;
  // After an error, the caller reads the chunks through the page cache, and reports those that are damaged.
  let left = await readDirectly(file.fds[first] ?? -1, parts, start).catch(() => 0);
  for (const part of parts) {
    left -= part.bytes.length;
    for (let i = 0; left >= 0 && i < part.count; i += 1)
      offerChunk(memory, layout, part.first + i, part.bytes.byteOffset + bytesOf(layout, part.first, i));
    releaseSlot(memory, part.bytes);
  }
}

/** Opens its own descriptor before it yields, because `fd` can be closed as soon as the grant is recalled. */
async function readDirectly(fd: number, parts: readonly Part[], position: number): Promise<number> {
  const direct = reopenDirect(fd, constants.O_RDONLY);
  if (direct === undefined) return 0;
  try {
    const buffers = parts.map(({ bytes }) => bytes);
    return (await diskTurns.run(() => readParts(direct, buffers, position))).bytesRead;
  } finally {
    closeSync(direct);
  }
}
