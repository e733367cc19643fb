/** Copies between files on Node's pool. XFS and btrfs share the blocks instead: see ioctl_ficlonerange(2). */
import { read, write } from 'node:fs';
import { promisify } from 'node:util';
import type { AbortOptions } from '../concurrency.ts';
import type { FileRange } from '../files.ts';
import { native, tryIoctl } from './libc.ts';

/** A range, and its position in the target. */
export interface RangeCopy extends FileRange {
  readonly to: number;
}

/** Keeps its buffers between calls. One call at a time. */
export interface RangeCopier {
  /**
   * Writes nothing outside of the target ranges, and uses no descriptor after it has settled. Syncs nothing.
   * Resolves to whether it could clone all ranges.
   * @throws the system's errors; Error with the code ENODATA if a source ends early; the signal's reason
   */
  copy(targetFd: number, copies: readonly RangeCopy[], options?: AbortOptions): Promise<boolean>;
}

/** Copies that fill one write. */
interface Block {
  readonly to: number;
  length: number;
  readonly sources: FileRange[];
}

const FICLONERANGE = 0x4020940d;
/** Clones and direct writes need multiples of this size. */
const PAGE_BYTES = 4096;
/** From 512 KiB on, the kernel allocates pages so large that a write into the page cache takes longer. */
const CACHED_WRITE_BYTES = 448 * 1024;
/** A direct write waits for the disk, so a larger one is quicker. */
const DIRECT_WRITE_BYTES = 2 ** 20;
/** One block is read while the other is written. */
const BLOCKS_UNDER_WAY = 2;

const readAt = promisify(read);
const writeAt = promisify(write);

/** `isDirect`: the targets have O_DIRECT. The caller then aligns the position and the length of each copy. */
export function createRangeCopier({ isDirect = false }: { readonly isDirect?: boolean } = {}): RangeCopier {
  const blockBytes = isDirect ? DIRECT_WRITE_BYTES : CACHED_WRITE_BYTES;
  const buffers: Uint8Array[] = [];
  return {
    async copy(targetFd, copies, { signal } = {}) {
      const rest = await cloneAll(targetFd, joinCopies(copies), { signal });
      const blocks = blocksOf(rest, blockBytes);
      const copyBlocks = async (_: unknown, lane: number): Promise<void> => {
        for (const block of blocks) {
          signal?.throwIfAborted();
          buffers[lane] ??= isDirect ? allocateAligned(blockBytes) : Buffer.allocUnsafeSlow(blockBytes);
          await copyBlock(targetFd, block, buffers[lane]);
        }
      };
      for (const result of await Promise.allSettled(Array.from({ length: BLOCKS_UNDER_WAY }, copyBlocks)))
        if (result.status === 'rejected') throw result.reason;
      return rest.length === 0;
    },
  };
}

/** Joins copies that follow each other in both files. */
function joinCopies(copies: readonly RangeCopy[]): RangeCopy[] {
  const joined: RangeCopy[] = [];
  for (const copy of copies) {
    const last = joined.at(-1);
    if (last?.fd === copy.fd && last.position + last.length === copy.position && last.to + last.length === copy.to)
      joined[joined.length - 1] = { ...last, length: last.length + copy.length };
    else if (copy.length > 0) joined.push(copy); // a clone of 0 bytes would reach to the end of its source
  }
  return joined;
}

/** Resolves to the copies that were not cloned. A source that fails once is not tried again. */
async function cloneAll(targetFd: number, copies: readonly RangeCopy[], { signal }: AbortOptions) {
  const failedFds = new Set<number>();
  const rest: RangeCopy[] = [];
  for (const copy of copies) {
    signal?.throwIfAborted();
    const isAligned = [copy.position, copy.length, copy.to].every((bytes) => bytes % PAGE_BYTES === 0);
    const isWorthTrying = isAligned && !failedFds.has(copy.fd);
    if (isWorthTrying && (await clone(targetFd, copy))) continue;
    if (isWorthTrying) failedFds.add(copy.fd);
    rest.push(copy);
  }
  return rest;
}

/** Resolves to false after any error. The ordinary copy then reports those that matter. */
function clone(targetFd: number, { fd, position, length, to }: RangeCopy): Promise<boolean> {
  const range = new BigInt64Array(new ArrayBuffer(4 * BigInt64Array.BYTES_PER_ELEMENT));
  range.set([fd, position, length, to].map(BigInt));
  return tryIoctl(targetFd, FICLONERANGE, range);
}

function* blocksOf(copies: readonly RangeCopy[], maxBytes: number): Generator<Block> {
  let block: Block | undefined;
  for (const { fd, position, length, to } of copies)
    for (let done = 0; done < length; ) {
      if (block && (block.length === maxBytes || block.to + block.length !== to + done)) {
        yield block;
        block = undefined;
      }
      block ??= { to: to + done, length: 0, sources: [] };
      const partBytes = Math.min(length - done, maxBytes - block.length);
      block.sources.push({ fd, position: position + done, length: partBytes });
      block.length += partBytes;
      done += partBytes;
    }
  if (block) yield block;
}

async function copyBlock(targetFd: number, { to, sources }: Block, buffer: Uint8Array): Promise<void> {
  let filled = 0;
  for (const { fd, position, length } of sources)
    for (let done = 0; done < length; ) {
      const { bytesRead } = await readAt(fd, buffer, filled, length - done, position + done);
      if (bytesRead === 0) throw Object.assign(new Error('a file ends within a copied range'), { code: 'ENODATA' });
      done += bytesRead;
      filled += bytesRead;
    }
  for (let done = 0; done < filled; )
    done += (await writeAt(targetFd, buffer, done, filled - done, to + done)).bytesWritten;
}

function allocateAligned(bytes: number): Uint8Array {
  const memory = Buffer.allocUnsafeSlow(bytes + PAGE_BYTES);
  const skipped = PAGE_BYTES - Number(native().koffi.address(memory) % BigInt(PAGE_BYTES));
  return memory.subarray(skipped, skipped + bytes);
}
