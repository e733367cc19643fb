/**
 * Copies ranges between files on the Node.js thread pool. On XFS and btrfs, the blocks are shared instead of copied:
 * see ioctl_ficlonerange(2).
 */
import { fstat, read, write } from 'node:fs';
import { promisify } from 'node:util';
import { allFinished, type AbortOptions } from '../concurrency.ts';
import { allocateAligned, isBadBlock, PAGE_BYTES } from '../direct-io.ts';
import type { FileRange } from '../files.ts';
import { tryIoctl } from './libc.ts';
import { RangeSet } from './range-set.ts';

/** A source range and its offset in the target file. */
export interface RangeCopy extends FileRange {
  readonly to: number;
}

/**
 * Copies byte ranges between files. The copier reuses its buffers between calls, so calls must not overlap.
 *
 * A copier clones each source range at most once, and never from the target itself. Repeated data is written instead,
 * because a file that shares blocks with itself needs free space for an overwrite, and because one clone per repetition
 * is slower than a sequential write.
 */
export interface RangeCopier {
  /**
   * Copies the ranges, and resolves to whether all of them except repeated data were cloned. Never writes outside the
   * target ranges, never uses a descriptor after the promise settles, and does not sync.
   * @throws system errors, Error with code ENODATA if a source is too short, or the signal's reason
   */
  copy(targetFd: number, copies: readonly RangeCopy[], options?: AbortOptions): Promise<boolean>;
}

interface CopierOptions {
  /** Set if the targets are opened with O_DIRECT. The caller must then align each copy's offset and length. */
  readonly isDirect?: boolean;
  /** If false, the targets share no blocks with the sources. Default: true. */
  readonly mayClone?: boolean;
  /**
   * If true, zeros are written in place of a source range that has a bad block or is too short. For callers that verify the
   * target afterward.
   */
  readonly skipsBadBlocks?: boolean;
}

/** Source ranges that are combined into a single write. */
interface Block {
  readonly to: number;
  length: number;
  readonly sources: FileRange[];
}

const FICLONERANGE = 0x4020940d;
/**
 * Size of a write to the page cache. At 512 KiB and above, the kernel allocates such large pages that writes become
 * slower.
 */
const CACHED_WRITE_BYTES = 448 * 1024;
/** Size of a direct write. Each one waits for the disk, so a larger size gives higher throughput. */
const DIRECT_WRITE_BYTES = 2 ** 20;
/** Double buffering: one block is read while the other is written. */
const BLOCKS_IN_FLIGHT = 2;

const statOf = promisify(fstat);
const readAt = promisify(read);
const writeAt = promisify(write);

export function createRangeCopier(options: CopierOptions = {}): RangeCopier {
  const { isDirect = false, mayClone = true, skipsBadBlocks = false } = options;
  const readSource = skipsBadBlocks ? readRangeOrZeros : readRange;
  const blockBytes = isDirect ? DIRECT_WRITE_BYTES : CACHED_WRITE_BYTES;
  const buffers: Uint8Array[] = [];
  const cloned = new Map<string, RangeSet>();
  return {
    async copy(targetFd, copies, { signal } = {}) {
      const joined = joinCopies(copies);
      const { rest, isCloned } = mayClone
        ? await cloneAll(targetFd, joined, cloned, { signal })
        : { rest: joined, isCloned: false };
      const blocks = blocksOf(rest, blockBytes);
      const copyBlocks = async (_: unknown, lane: number): Promise<void> => {
        for (const block of blocks) {
          signal?.throwIfAborted();
          buffers[lane] ??= isDirect ? allocateAligned(blockBytes) : Buffer.allocUnsafeSlow(blockBytes);
          await copyBlock(targetFd, block, buffers[lane], readSource);
        }
      };
      await allFinished(Array.from({ length: BLOCKS_IN_FLIGHT }, copyBlocks));
      return isCloned;
    },
  };
}

/**
 * Whether the ranges, which came from another process, lie within the sizes of regular files. A pipe or a device could
 * block a thread. A file in /proc could expose data that only this process is allowed to read, and is excluded because it
 * reports a size of 0.
 */
export async function areInRegularFiles(ranges: readonly FileRange[]): Promise<boolean> {
  for (const [fd, ofFile] of Map.groupBy(ranges, (range) => range.fd)) {
    const stats = await statOf(fd);
    if (!stats.isFile() || ofFile.some(({ position, length }) => position + length > stats.size)) return false;
  }
  return true;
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

/**
 * Clones what it can, and resolves to the remaining copies. After one failure, a source file is not tried again.
 * `cloned` contains the source ranges of earlier calls, keyed by `identify`.
 */
async function cloneAll(
  targetFd: number,
  copies: readonly RangeCopy[],
  cloned: Map<string, RangeSet>,
  { signal }: AbortOptions,
): Promise<{ readonly rest: readonly RangeCopy[]; readonly isCloned: boolean }> {
  const target = await identify(targetFd);
  const sources = new Map<number, string>();
  const failedFds = new Set<number>();
  const rest: RangeCopy[] = [];
  let isCloned = true;
  for (const copy of copies) {
    const { fd, position, length, to } = copy;
    const source = sources.get(fd) ?? (await identify(fd));
    sources.set(fd, source);
    const isAligned = [position, length, to].every((bytes) => bytes % PAGE_BYTES === 0);
    if (!isAligned) isCloned = false;
    if (!isAligned || source === target || failedFds.has(fd)) {
      rest.push(copy);
      continue;
    }
    const ranges = cloned.get(source) ?? new RangeSet();
    cloned.set(source, ranges);
    for (const { from, to: end, isNew } of ranges.add(position, position + length)) {
      signal?.throwIfAborted();
      const part = { fd, position: from, length: end - from, to: to + from - position };
      if (isNew && (await clone(targetFd, part))) continue;
      if (isNew) failedFds.add(fd);
      rest.push(part);
    }
  }
  return { rest, isCloned: isCloned && failedFds.size === 0 };
}

/** Returns a key that is the same for all descriptors of a file. */
async function identify(fd: number): Promise<string> {
  const { dev, ino } = await statOf(fd, { bigint: true });
  return `${dev} ${ino}`;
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
    for (let done = 0; done < length;) {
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

async function copyBlock(
  targetFd: number,
  { to, sources }: Block,
  buffer: Uint8Array,
  readSource: typeof readRange,
): Promise<void> {
  let filled = 0;
  /** The buffer offset of each range that was read, so that a repeated range is read only once. */
  const offsets = new Map<string, number>();
  for (const source of sources) {
    const key = `${source.fd} ${source.position} ${source.length}`;
    const earlier = offsets.get(key);
    if (earlier === undefined) await readSource(source, buffer.subarray(filled));
    else buffer.copyWithin(filled, earlier, earlier + source.length);
    offsets.set(key, filled);
    filled += source.length;
  }
  for (let done = 0; done < filled;)
    done += (await writeAt(targetFd, buffer, done, filled - done, to + done)).bytesWritten;
}

async function readRangeOrZeros(range: FileRange, buffer: Uint8Array): Promise<void> {
  await readRange(range, buffer).catch((error: unknown) => {
    if (!isBadBlock(error)) throw error;
    buffer.fill(0, 0, range.length);
  });
}

async function readRange({ fd, position, length }: FileRange, buffer: Uint8Array): Promise<void> {
  for (let done = 0; done < length;) {
    const { bytesRead } = await readAt(fd, buffer, done, length - done, position + done);
    if (bytesRead === 0)
      throw Object.assign(new Error('unexpected end of file within the range being copied'), { code: 'ENODATA' });
    done += bytesRead;
  }
}
