// Describes everything that can be observed about a disk or a base file, other than its contents.
import { open } from 'node:fs/promises';
import { runToEnd } from '@quarry/rig';
import { callLibc, listExtents } from '@quarry/runtime/linux';

const IOCTL = 'int ioctl(int, unsigned long, void *)';
const FS_IOC_GETFLAGS = 0x8008_6601;
const FS_IOC_FSGETXATTR = 0x801c_581f;
/** Reports only whether XFS has reserved inode space for extended attributes. */
const FS_XFLAG_HASATTR = 0x8000_0000;

/** Describes a file of a few MiB. */
export async function describeFile(path: string) {
  await using file = await open(path);
  const { uid, gid, mode, size, blocks } = await file.stat();
  const [flags, attributes, names] = [Buffer.alloc(8), Buffer.alloc(28), Buffer.alloc(1024)];
  callLibc(IOCTL, file.fd, FS_IOC_GETFLAGS, flags);
  callLibc(IOCTL, file.fd, FS_IOC_FSGETXATTR, attributes);
  const namesBytes = callLibc('long flistxattr(int, void *, size_t)', file.fd, names, names.length);
  const extents = listExtents({ fd: file.fd, position: 0, length: size }).sort((a, b) => a.address - b.address);
  let [end, selfSharedBytes, sharedBytes] = [0, 0, 0];
  for (const { address, length, isShared } of extents) {
    selfSharedBytes += Math.max(0, Math.min(length, end - address));
    end = Math.max(end, address + length);
    if (isShared) sharedBytes += length;
  }
  return {
    owner: `${uid}:${gid}`,
    mode: mode & 0o7777,
    /** The flags of chattr(1), such as NOCOW. */
    flags: flags.readUInt32LE(),
    xfsFlags: attributes.readInt32LE(0) & ~FS_XFLAG_HASATTR,
    extentSizeHint: attributes.readUInt32LE(4),
    project: attributes.readUInt32LE(12),
    cowExtentSizeHint: attributes.readUInt32LE(16),
    extendedAttributes: names.toString('utf8', 0, namesBytes),
    allocatedBytes: blocks * 512,
    sharedBytes,
    selfSharedBytes,
  };
}

/** Describes a qcow2 file without opening its backing file. Rejects if `qemu-img check` finds an error or a leak. */
export async function describeDisk(path: string) {
  const alone = `json:${JSON.stringify({ driver: 'qcow2', file: { driver: 'file', filename: path }, backing: null })}`;
  const query = async (command: string, image: string) =>
    JSON.parse((await runToEnd(['qemu-img', command, '--output=json', image])).stdout);
  const [info, map] = await Promise.all([query('info', path), query('map', alone), query('check', alone)]);
  const clusters: number[] = [];
  for (const { start, length, present } of map as { start: number; length: number; present: boolean }[])
    for (let at = start; present && at < start + length; at += info['cluster-size'])
      clusters.push(Math.floor(at / info['cluster-size']));
  const header = {
    virtualBytes: info['virtual-size'] as number,
    clusterBytes: info['cluster-size'],
    backingFormat: info['backing-filename-format'],
    isDirty: info['dirty-flag'],
    options: info['format-specific'],
  };
  /** `clusters` lists the guest clusters that do not come from the backing file. */
  return { ...(await describeFile(path)), header, clusters: [...new Set(clusters)] };
}
