/**
 * Writes blocks from `BlockMemory` to a file in large asynchronous batches, bypassing the page cache. Filling the page
 * cache and writing it back would take a quarter of a transfer's CPU time.
 */
import { closeSync, constants, writev } from 'node:fs';
import { promisify } from 'node:util';
import { createSemaphore, errorCode } from '@quarry/runtime';
import type { Clock, Semaphore } from '@quarry/runtime';
import { reopenDirect } from '@quarry/runtime/direct-io';
import { holdSlot, releaseSlot } from '../block-memory.ts';
import type { BlockMemory } from '../block-memory.ts';

const BATCH_BYTES = 2 * 2 ** 20;
/** A smaller batch is written after this long. */
const MAX_DELAY_MS = 200;
/** With this much unwritten data, the disk is slower than the link, and the page cache absorbs the rest of the stream. */
const MAX_UNWRITTEN_BYTES = 8 * 2 ** 20;

const writeParts = promisify(writev);
/** Leaves room in Node's thread pool for the daemon's other file operations. */
export const diskTurns: Semaphore = createSemaphore(3);

/** Chunks that are adjacent in memory and in the file. The memory, its length and `position` are page-aligned. */
export interface Extent {
  readonly chunks: readonly number[];
  readonly bytes: Uint8Array;
  readonly position: number;
}

export interface DirectWriter {
  /** Queues an extent and holds its slot until it is written. */
  add(extent: Extent): void;
  isBehind(): boolean;
  /** Starts writing everything that is queued. */
  flush(): void;
  /** Resolves when every write has ended. Never rejects. */
  close(): Promise<void>;
}

export interface DirectWriterDeps {
  readonly memory: BlockMemory;
  readonly clock: Clock;
  readonly onWritten: (chunks: readonly number[]) => void;
  readonly onError: (error: unknown) => void;
}

/** Returns undefined if the file cannot be opened for direct I/O. `fd` must stay open until `close` resolves. */
export function openDirectWriter(deps: DirectWriterDeps, fd: number): DirectWriter | undefined {
  const { memory, clock } = deps;
  const direct = tryToReopen(fd);
  if (direct === undefined) return undefined;
  let batch: Extent[] = [];
  let batchBytes = 0;
  let unwrittenBytes = 0;
  let cancelTimer: (() => void) | undefined;
  let written = Promise.resolve();

  const write = async (extents: readonly Extent[], bytes: number): Promise<void> => {
    const parts = extents.map((extent) => extent.bytes);
    try {
      await diskTurns.run(() => writeAll({ direct, fd }, parts, extents[0]?.position ?? 0));
      deps.onWritten(extents.flatMap(({ chunks }) => chunks));
    } catch (error) {
      deps.onError(error);
    }
    unwrittenBytes -= bytes;
    for (const part of parts) releaseSlot(memory, part);
  };
  const flush = (): void => {
    cancelTimer?.();
    cancelTimer = undefined;
    if (batchBytes > 0) written = written.then(write.bind(undefined, batch, batchBytes));
    batch = [];
    batchBytes = 0;
  };
  return {
    add(extent) {
      if (extent.position !== (batch[0]?.position ?? 0) + batchBytes) flush();
      holdSlot(memory, extent.bytes);
      batch.push(extent);
      batchBytes += extent.bytes.length;
      unwrittenBytes += extent.bytes.length;
      if (batchBytes >= BATCH_BYTES) flush();
      else cancelTimer ??= clock.after(MAX_DELAY_MS, flush);
    },
    isBehind: () => unwrittenBytes >= MAX_UNWRITTEN_BYTES,
    flush,
    async close() {
      flush();
      await written;
      try {
        closeSync(direct);
      } catch (error) {
        deps.onError(error);
      }
    },
  };
}

function tryToReopen(fd: number): number | undefined {
  try {
    return reopenDirect(fd, constants.O_WRONLY);
  } catch {
    return undefined; // for example, too many open files
  }
}

/** Whatever the direct write leaves, for example because the device has larger blocks, goes through the page cache. */
async function writeAll(
  { direct, fd }: { readonly direct: number; readonly fd: number },
  parts: readonly Uint8Array[],
  position: number,
): Promise<void> {
  const total = parts.reduce((sum, part) => sum + part.length, 0);
  let { bytesWritten: done } = await writeParts(direct, parts, position).catch((error: unknown) => {
    if (errorCode(error) !== 'EINVAL') throw error;
    return { bytesWritten: 0 };
  });
  while (done < total)
    done += (await writeParts(fd, [Buffer.concat(parts).subarray(done)], position + done)).bytesWritten;
}
