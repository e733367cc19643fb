import { tryIoctl } from './libc.ts';

const FS_IOC_FSGETXATTR = 0x801c_581f;
const FS_IOC_FSSETXATTR = 0x401c_5820;
/** Field offsets and size of `struct fsxattr`. */
const ATTRIBUTES = { flags: 0, extentSize: 4, end: 28 };
const FS_XFLAG_EXTSIZE = 0x800;

/**
 * Makes XFS allocate an empty file's blocks in units of `bytes`, which limits fragmentation. Does nothing if the file
 * system does not support the hint. See ioctl_xfs_fsgetxattr(2).
 */
export async function setExtentSizeHint(fd: number, bytes: number): Promise<void> {
  const attributes = Buffer.alloc(ATTRIBUTES.end);
  if (!(await tryIoctl(fd, FS_IOC_FSGETXATTR, attributes))) return;
  attributes.writeInt32LE(attributes.readInt32LE(ATTRIBUTES.flags) | FS_XFLAG_EXTSIZE, ATTRIBUTES.flags);
  attributes.writeUInt32LE(bytes, ATTRIBUTES.extentSize);
  await tryIoctl(fd, FS_IOC_FSSETXATTR, attributes);
}
