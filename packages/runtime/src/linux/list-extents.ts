/** Maps a file's data to its location on disk. See filesystems/fiemap.rst in the Linux kernel documentation. */
import type { FileRange } from '../files.ts';
import { callLibc, tryIoctl } from './libc.ts';

/** All offsets and lengths are in bytes. */
export interface DiskExtent {
  /** The logical offset in the file. */
  readonly position: number;
  /** The physical offset on the disk. */
  readonly address: number;
  readonly length: number;
  /** Whether the blocks are shared with another range, in this or any other file. */
  readonly isShared: boolean;
}

export const FS_IOC_FIEMAP = 0xc020_660b;
/** Field offsets and sizes of `struct fiemap` and `struct fiemap_extent`. */
const MAP = { position: 0, length: 8, flags: 16, count: 20, maxCount: 24, end: 32 };
const EXTENT = { position: 0, address: 8, length: 16, flags: 40, end: 56 };
const FIEMAP_FLAG_SYNC = 1;
const FIEMAP_EXTENT_LAST = 1;
const FIEMAP_EXTENT_SHARED = 0x2000;
const MIN_EXTENT_BYTES = 1024;
const EXTENTS_PER_CALL = 1024;

/** Reused across calls, because the buffer is large and the garbage collector would be slow to free it. */
let map = Buffer.alloc(0);

/**
 * Returns the extents that overlap a range of up to a few MiB, in order. Holes have no extents. The kernel first
 * flushes the file's dirty pages, because they have no disk address yet.
 * @throws Error with the system error `code`
 */
export function listExtents({ fd, position, length }: FileRange): DiskExtent[] {
  const maxCount = Math.ceil(length / MIN_EXTENT_BYTES) + 1;
  const mapBytes = MAP.end + maxCount * EXTENT.end;
  if (map.length < mapBytes) map = Buffer.alloc(mapBytes);
  callLibc('int ioctl(int, unsigned long, void *)', fd, FS_IOC_FIEMAP, encodeRequest(map, position, length, maxCount));
  return decodeExtents(map).map(({ flags, ...extent }) => ({
    ...extent,
    isShared: (flags & FIEMAP_EXTENT_SHARED) !== 0,
  }));
}

/**
 * Flushes a file and returns the ranges that must be rewritten so that it shares no blocks with itself, in ascending
 * order. Resolves to an empty list if the kernel cannot provide the map. Runs on the Node.js thread pool.
 */
export async function listSelfSharedRanges(fd: number): Promise<FileRange[]> {
  const shared = ((await listAllExtents(fd)) ?? []).filter(({ flags }) => isPlainShared(flags));
  const ranges: FileRange[] = [];
  let end = 0;
  for (const { position, address, length } of shared.sort((a, b) => a.address - b.address)) {
    if (address < end) ranges.push({ fd, position, length: Math.min(length, end - address) });
    end = Math.max(end, address + length);
  }
  return ranges.sort((a, b) => a.position - b.position);
}

function isPlainShared(flags: number): boolean {
  return (flags & ~FIEMAP_EXTENT_LAST) === FIEMAP_EXTENT_SHARED;
}

async function listAllExtents(fd: number): Promise<ReturnType<typeof decodeExtents> | undefined> {
  const answer = Buffer.alloc(MAP.end + EXTENTS_PER_CALL * EXTENT.end);
  const all: ReturnType<typeof decodeExtents> = [];
  for (let from = 0; ;) {
    const request = encodeRequest(answer, from, Number.MAX_SAFE_INTEGER - from, EXTENTS_PER_CALL);
    if (!(await tryIoctl(fd, FS_IOC_FIEMAP, request))) return undefined;
    const extents = decodeExtents(answer);
    const last = extents.at(-1);
    if (!last) return all;
    all.push(...extents);
    from = last.position + last.length;
  }
}

function encodeRequest(buffer: Buffer, position: number, length: number, maxCount: number): Buffer {
  buffer.writeBigUInt64LE(BigInt(position), MAP.position);
  buffer.writeBigUInt64LE(BigInt(length), MAP.length);
  buffer.writeUInt32LE(FIEMAP_FLAG_SYNC, MAP.flags);
  buffer.writeUInt32LE(maxCount, MAP.maxCount);
  return buffer;
}

function decodeExtents(buffer: Buffer) {
  return Array.from({ length: buffer.readUInt32LE(MAP.count) }, (_, index) => {
    const extent = buffer.subarray(MAP.end + index * EXTENT.end);
    return {
      position: Number(extent.readBigUInt64LE(EXTENT.position)),
      address: Number(extent.readBigUInt64LE(EXTENT.address)),
      length: Number(extent.readBigUInt64LE(EXTENT.length)),
      flags: extent.readUInt32LE(EXTENT.flags),
    };
  });
}
