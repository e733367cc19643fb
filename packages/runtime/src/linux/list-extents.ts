/** Where the data of a file lies on its disk. See filesystems/fiemap.rst in the documentation of Linux. */
import type { FileRange } from '../files.ts';
import { callLibc, tryIoctl } from './libc.ts';

/** All numbers are bytes. */
export interface DiskExtent {
  /** The offset in the file. */
  readonly position: number;
  /** The offset on the disk. */
  readonly address: number;
  readonly length: number;
  /** Whether another range, of any file, uses the same blocks. */
  readonly isShared: boolean;
}

export const FS_IOC_FIEMAP = 0xc020_660b;
/** `struct fiemap` and `struct fiemap_extent`: offsets of the fields, and the size. */
const MAP = { position: 0, length: 8, flags: 16, count: 20, maxCount: 24, end: 32 };
const EXTENT = { position: 0, address: 8, length: 16, flags: 40, end: 56 };
const FIEMAP_FLAG_SYNC = 1;
const FIEMAP_EXTENT_LAST = 1;
/** The blocks are allocated, and read as zeros. */
const FIEMAP_EXTENT_UNWRITTEN = 0x800;
const FIEMAP_EXTENT_SHARED = 0x2000;
const MIN_EXTENT_BYTES = 1024;
const EXTENTS_PER_CALL = 1024;

/** All calls use this buffer, because it is large and the collector would free it late. */
let map = Buffer.alloc(0);

/**
 * The extents that overlap a range of a few MiB, in order. A hole has none. The kernel first writes the file's dirty
 * pages, because they have no address yet.
 * @throws Error with the `code` of the system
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
 * Position, address and length of each run of data in a file, after a flush. Extents that follow each other are one
 * run. Undefined if some data is not in plain shared blocks, or if the kernel gives no map. Runs on Node's pool.
 */
export async function listSharedRuns(fd: number): Promise<readonly number[] | undefined> {
  const answer = Buffer.alloc(MAP.end + EXTENTS_PER_CALL * EXTENT.end);
  const runs: number[] = [];
  for (let from = 0; ; ) {
    const request = encodeRequest(answer, from, Number.MAX_SAFE_INTEGER - from, EXTENTS_PER_CALL);
    if (!(await tryIoctl(fd, FS_IOC_FIEMAP, request))) return undefined;
    const extents = decodeExtents(answer);
    for (const { position, address, length, flags } of extents) {
      from = position + length;
      if ((flags & FIEMAP_EXTENT_UNWRITTEN) !== 0) continue;
      if ((flags & ~FIEMAP_EXTENT_LAST) !== FIEMAP_EXTENT_SHARED) return undefined;
      const [lastPosition = -1, lastAddress = -1, lastLength = 0] = runs.slice(-3);
      if (position === lastPosition + lastLength && address === lastAddress + lastLength)
        runs[runs.length - 1] = lastLength + length;
      else runs.push(position, address, length);
    }
    if (extents.length === 0) return runs;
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
