/**
 * Copies ranges between files on the Node.js thread pool. On XFS and btrfs, the blocks are shared instead of copied:
 * see ioctl_ficlonerange(2).
 */
import { read, write } from 'node:fs';
import { promisify } from 'node:util';
import type { AbortOptions } from '../concurrency.ts';
import type { FileRange } from '../files.ts';
import { native, tryIoctl } from './libc.ts';

/** A source range and its offset in the target file. */
export interface RangeCopy extends FileRange {
  readonly to: number;
}

/** Copies byte ranges between files. The copier reuses its buffers between calls, so calls must not overlap. */
export interface RangeCopier {
  /**
   * Copies the ranges, and resolves to whether all of them were cloned. Never writes outside the target ranges, never
   * uses a descriptor after the promise settles, and does not sync.
   * @throws system errors, Error with code ENODATA if a source is too short, or the signal's reason
   */
  copy(targetFd: number, copies: readonly RangeCopy[], options?: AbortOptions): Promise<boolean>;
}

/** Source ranges that are combined into a single write. */
interface Block {
  readonly to: number;
  length: number;
  readonly sources: FileRange[];
}

const FICLONERANGE = 0x4020940d;
/** The alignment required for clones and direct writes. */
const PAGE_BYTES = 4096;
/**
 * Size of a write to the page cache. At 512 KiB and above, the kernel allocates such large pages that writes become
 * slower.
 */
const CACHED_WRITE_BYTES = 448 * 1024;
/** Size of a direct write. Each one waits for the disk, so a larger size gives higher throughput. */
const DIRECT_WRITE_BYTES = 2 ** 20;
/** Double buffering: one block is read while the other is written. */
const BLOCKS_IN_FLIGHT = 2;

const readAt = promisify(read);
const writeAt = promisify(write);

/** Set `isDirect` if the targets are opened with O_DIRECT. The caller must then align each copy's offset and length. */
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
      for (const result of await Promise.allSettled(Array.from({ length: BLOCKS_IN_FLIGHT }, copyBlocks)))
        if (result.status === 'rejected') throw result.reason;
      return rest.length === 0;
    },
  };
}

/** Merges copies that are contiguous in both the source and the target. */
function joinCopies(copies: readonly RangeCopy[]): RangeCopy[] {
  const joined: RangeCopy[] = [];
  for (const copy of copies) {
    const last = joined.at(-1);
    if (last?.fd === copy.fd && last.position + last.length === copy.position && last.to + last.length === copy.to)
      joined[joined.length - 1] = { ...last, length: last.length + copy.length };
    else if (copy.length > 0) joined.push(copy); // length 0 would clone to the end of the source
  }
  return joined;
}

/** Clones what it can, and resolves to the remaining copies. After one failure, a source file is not tried again. */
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

/** Resolves to false on any error. If the error matters, the fallback to a regular copy reports it. */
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
      if (bytesRead === 0)
        throw Object.assign(new Error('unexpected end of file within the range being copied'), { code: 'ENODATA' });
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
