/** Block-level deduplication on XFS. See ioctl_fideduperange(2) and ioctl_xfs_fsgeometry(2). */
import { callLibc, systemError } from './libc.ts';

export const FIDEDUPERANGE = 0xc018_9436;
const IOCTL = 'int ioctl(int, unsigned long, void *)';
/** Field offsets and size of a `struct file_dedupe_range` with one `struct file_dedupe_range_info`. */
const RANGE = { from: 0, length: 8, count: 16, fd: 24, to: 32, status: 48, end: 56 };

const XFS_IOC_FSGEOMETRY_V4 = 0x8070_587c;
const GEOMETRY = { flags: 92, end: 112 };
const XFS_FSOP_GEOM_FLAGS_REFLINK = 1 << 20;

interface FilePosition {
  readonly fd: number;
  /** A byte offset, which must be a multiple of the file system's block size. */
  readonly position: number;
}

/**
 * Makes `length` bytes of the target share the source's blocks, or become a hole where the source has one. The kernel
 * compares the data first, and does nothing if it differs. Both files can be read-only if the caller owns the target.
 * @throws Error with the system error `code`
 */
export function shareBlocks(source: FilePosition, target: FilePosition, length: number): void {
  const range = Buffer.alloc(RANGE.end);
  range.writeBigUInt64LE(BigInt(source.position), RANGE.from);
  range.writeBigUInt64LE(BigInt(length), RANGE.length);
  range.writeUInt16LE(1, RANGE.count);
  range.writeBigInt64LE(BigInt(target.fd), RANGE.fd);
  range.writeBigUInt64LE(BigInt(target.position), RANGE.to);
  callLibc(IOCTL, source.fd, FIDEDUPERANGE, range);
  const status = range.readInt32LE(RANGE.status);
  if (status < 0) throw systemError(status, 'ioctl');
}

/**
 * Returns whether the XFS file system containing an open file or directory was created with `reflink=1`.
 * @throws Error with the system error `code`: ENOTTY on other file systems
 */
export function hasReflinks(fd: number): boolean {
  const geometry = Buffer.alloc(GEOMETRY.end);
  callLibc(IOCTL, fd, XFS_IOC_FSGEOMETRY_V4, geometry);
  return (geometry.readUInt32LE(GEOMETRY.flags) & XFS_FSOP_GEOM_FLAGS_REFLINK) !== 0;
}
