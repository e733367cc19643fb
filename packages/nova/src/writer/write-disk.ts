import { execFile } from 'node:child_process';
import { constants, type Stats } from 'node:fs';
import { open, type FileHandle } from 'node:fs/promises';
import { promisify } from 'node:util';
import { CLUSTER_BYTES, encodeDisk } from '@quarry/qcow2';
import { errorCode, type AbortOptions, type FileRange } from '@quarry/runtime';
import { areInRegularFiles, createRangeCopier, listSelfSharedRanges, setExtentSizeHint } from '@quarry/runtime/linux';
import type { RangeCopy } from '@quarry/runtime/linux';
import { FILE_MODE } from './instance-files.ts';
import { badRequest, refused, type NewDisk } from './disk-writer.ts';

const SECTOR_BYTES = 512;
/** The limit of `encodeDisk`, and also of a raw file on ext4. */
const MAX_DISK_BYTES = 16 * 2 ** 40;
/**
 * A new disk's mtime is backdated by this much, so that any later write changes it, even on a file system with coarse
 * timestamps.
 */
const BACKDATED_MS = 2000;
/** The hint that `qemu-img create` sets. Without it, concurrent guests fragment each other's disks on XFS. */
const EXTENT_SIZE_HINT_BYTES = 2 ** 20;

export interface DiskFile {
  readonly path: string;
  readonly virtualBytes: number;
  readonly backingFile: string | undefined;
  /** The mode and group that Nova gives its new files. By default, this process determines them. */
  readonly permissions?: Pick<Stats, 'mode' | 'gid'>;
  /**
   * Whether Nova will reserve the disk's space with fallocate(2). Nothing is then cloned, because overwriting a shared
   * block needs free space that fallocate does not reserve.
   */
  readonly isPreallocated?: boolean;
}

/** The region of a qcow2 file that holds the guest's data, as file offsets. */
interface DataArea {
  readonly from: number;
  readonly to: number;
}

/**
 * Creates and syncs a qcow2 file. The header and tables are generated here, so the daemon controls only the guest data.
 * Resolves to whether the data was cloned instead of copied, apart from repeated clusters and a partial last one. If
 * this rejects, the caller must delete the file.
 * @throws WriterError WRITER_BAD_REQUEST, WRITER_REFUSED; system errors; the signal's reason
 */
export async function writeDisk(
  { path, virtualBytes, backingFile, permissions, isPreallocated = false }: DiskFile,
  { data, zeroed, batches }: NewDisk,
  options: AbortOptions,
): Promise<boolean> {
  const clusterCount = countClusters(virtualBytes);
  for (const clusters of [data, zeroed]) checkClusters(clusters, clusterCount);
  const { head, fileBytes } = encodeDisk({ virtualBytes, backingFile, data, zeroed });
  const paddingBytes = data.at(-1) === clusterCount - 1 ? clusterCount * CLUSTER_BYTES - virtualBytes : 0;
  const area = { from: fileBytes - data.length * CLUSTER_BYTES, to: fileBytes - paddingBytes };

  await using file = await open(path, 'wx+', FILE_MODE & (permissions?.mode ?? FILE_MODE));
  if (permissions) await setPermissions(file, permissions);
  await setExtentSizeHint(file.fd, EXTENT_SIZE_HINT_BYTES);
  for (const part of head) await file.writeFile(part);
  await file.truncate(fileBytes);
  await using direct = await openDirect(path);
  const isCloned = await copyData({ file, direct, mayClone: !isPreallocated }, area, batches, options);
  await unshareWithItself(file, options);
  await backdateAndSync(file);
  return isCloned;
}

/** @throws WriterError WRITER_REFUSED if the size is not a multiple of the sector size, or is too large */
export function countClusters(virtualBytes: number): number {
  if (virtualBytes % SECTOR_BYTES !== 0 || virtualBytes > MAX_DISK_BYTES)
    throw refused(`invalid disk size of ${virtualBytes} bytes`);
  return Math.ceil(virtualBytes / CLUSTER_BYTES);
}

function checkClusters(clusters: Uint32Array, clusterCount: number): void {
  let isAscending = true;
  for (let i = 1; i < clusters.length; i += 1) isAscending &&= (clusters[i - 1] as number) < (clusters[i] as number);
  if (!isAscending || (clusters.at(-1) ?? -1) >= clusterCount)
    throw badRequest('the clusters are not in ascending order, or are outside the disk');
}

/** Sets the mode explicitly, because this process may have a stricter umask than Nova. */
async function setPermissions(file: FileHandle, { mode, gid }: Pick<Stats, 'mode' | 'gid'>): Promise<void> {
  await file.chmod(mode & FILE_MODE);
  await file.chown(-1, gid).catch((error: unknown) => {
    // The disk writer is not a member of the group. The disk is still usable, because libvirt sets its owner and group.
    if (errorCode(error) !== 'EPERM') throw error;
  });
}

/**
 * Opens the disk with O_DIRECT. QEMU does not read the disk through the page cache, so caching the data would only cost
 * time. Resolves to undefined if the file system does not support direct I/O.
 */
function openDirect(path: string): Promise<FileHandle | undefined> {
  return open(path, constants.O_WRONLY | constants.O_DIRECT).catch((error: unknown) => {
    if (errorCode(error) !== 'EINVAL') throw error;
    return undefined;
  });
}

async function copyData(
  {
    file,
    direct,
    mayClone,
  }: { readonly file: FileHandle; readonly direct: FileHandle | undefined; readonly mayClone: boolean },
  area: DataArea,
  batches: NewDisk['batches'],
  options: AbortOptions,
): Promise<boolean> {
  let isCloned = true;
  const copier = createRangeCopier({ isDirect: direct !== undefined, mayClone });
  let { from } = area;
  for await (const ranges of batches) {
    const { whole, tail, end } = planCopies(ranges, { from, to: area.to });
    if (!(await areInRegularFiles(ranges))) throw badRequest('a range is not within a regular file');
    if (!(await copier.copy((direct ?? file).fd, whole, options))) isCloned = false;
    // Write the partial last cluster through the page cache, because a direct write cannot end in the middle of a
    // block.
    if (tail) await createRangeCopier({ mayClone }).copy(file.fd, [tail], options);
    from = end;
  }
  if (from < area.to) throw badRequest("the disk's data is truncated");
  return isCloned;
}

/**
 * Rewrites blocks that occur twice in the disk. The copier clones no range twice, but different ranges can share their
 * blocks, for example after an operator has deduplicated the cache's file system.
 */
async function unshareWithItself({ fd }: FileHandle, options: AbortOptions): Promise<void> {
  const copies = (await listSelfSharedRanges(fd)).map((range) => ({ ...range, to: range.position }));
  await createRangeCopier({ mayClone: false }).copy(fd, copies, options);
}

/**
 * Lays out the ranges consecutively from the start of `area`. The daemon never specifies a destination offset, so it
 * cannot overwrite the header or a table. `tail` is the partial cluster at the end of the disk.
 */
function planCopies(ranges: readonly FileRange[], area: DataArea) {
  const whole: RangeCopy[] = [];
  let tail: RangeCopy | undefined;
  let end = area.from;
  for (const { fd, position, length } of ranges) {
    if (![position, length].every((bytes) => Number.isSafeInteger(bytes) && bytes >= 0))
      throw badRequest(`invalid file range of ${length} bytes at offset ${position}`);
    if (end + length > area.to) throw badRequest('the request contains more data than the disk');
    const tailBytes = length % CLUSTER_BYTES;
    const wholeBytes = length - tailBytes;
    if (tailBytes > 0 && end + length < area.to) throw badRequest('a range ends in the middle of a cluster');
    whole.push({ fd, position, length: wholeBytes, to: end });
    if (tailBytes > 0) tail = { fd, position: position + wholeBytes, length: tailBytes, to: end + wholeBytes };
    end += length;
  }
  return { whole, tail, end };
}

/**
 * Copies the backing file's data into a disk and removes the backing file reference. The backing file is passed
 * explicitly, because the header contains Nova's path to it, which may not exist in this process. Rejects with the
 * error from qemu-img.
 */
export async function flatten(disk: string, backingFile: string, { signal }: AbortOptions): Promise<void> {
  const fileOf = (filename: string): object => ({ driver: 'file', filename });
  const chain = { driver: 'qcow2', file: fileOf(disk), backing: { driver: 'raw', file: fileOf(backingFile) } };
  await promisify(execFile)('qemu-img', ['rebase', '-b', '', `json:${JSON.stringify(chain)}`], { signal });
}

async function backdateAndSync(file: FileHandle): Promise<void> {
  const { atime, mtimeMs } = await file.stat();
  await file.utimes(atime, new Date(mtimeMs - BACKDATED_MS));
  await file.sync();
}
