import { execFile } from 'node:child_process';
import { constants, type Stats } from 'node:fs';
import { open, type FileHandle } from 'node:fs/promises';
import { promisify } from 'node:util';
import { CLUSTER_BYTES, encodeDisk } from '@quarry/qcow2';
import { errorCode, type AbortOptions, type FileRange, type Logger } from '@quarry/runtime';
import { areInRegularFiles, createRangeCopier, listSelfSharedRanges, setExtentSizeHint } from '@quarry/runtime/linux';
import type { RangeCopy } from '@quarry/runtime/linux';
import { FILE_MODE } from './instance-files.ts';
import { badRequest, refused, type NewDisk } from './disk-writer.ts';
import { findDifferingData, findDifferingMetadata, type DiskCompute, type MetadataPart } from './verify-disk.ts';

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
/** A disk that is still wrong after this many repairs is on a faulty device. */
const MAX_REPAIRS = 2;

export interface DiskFileDeps {
  readonly compute: DiskCompute;
  readonly logger: Logger;
}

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

/** A region of a qcow2 file that holds consecutive data clusters, as file offsets. */
interface DataArea {
  readonly from: number;
  readonly to: number;
}

interface OpenDisk {
  readonly file: FileHandle;
  /** Undefined if the file system does not support direct I/O. */
  readonly direct: FileHandle | undefined;
  /** The region that holds all of the guest's data. */
  readonly area: DataArea;
  /** Generates everything outside `area`. */
  readonly metadata: () => Iterable<MetadataPart>;
}

/**
 * Creates and syncs a qcow2 file, reads all of it back from the device, and rewrites what differs. The header and tables
 * are generated here, so the daemon controls only the guest data. Resolves to whether the data was cloned instead of
 * copied, apart from repeated and repaired clusters and a partial last one. If this rejects, the caller must delete the
 * file.
 * @throws WriterError WRITER_BAD_REQUEST, WRITER_REFUSED; Error if repairs do not help; system errors; the signal's reason
 */
export async function writeDisk(
  deps: DiskFileDeps,
  { path, virtualBytes, backingFile, permissions, isPreallocated = false }: DiskFile,
  disk: NewDisk,
  options: AbortOptions,
): Promise<boolean> {
  const { data, zeroed, batches } = disk;
  const clusterCount = countClusters(virtualBytes);
  for (const clusters of [data, zeroed]) checkClusters(clusters, clusterCount);
  const overlay = { virtualBytes, backingFile, data, zeroed };
  const { head, fileBytes } = encodeDisk(overlay);
  const paddingBytes = data.at(-1) === clusterCount - 1 ? clusterCount * CLUSTER_BYTES - virtualBytes : 0;
  const area = { from: fileBytes - data.length * CLUSTER_BYTES, to: fileBytes - paddingBytes };
  function* metadata(): Generator<MetadataPart> {
    let position = 0;
    for (const bytes of encodeDisk(overlay).head) {
      yield { position, bytes };
      position += bytes.length;
    }
    // The guest sees the padding once the disk is extended.
    if (paddingBytes > 0) yield { position: area.to, bytes: new Uint8Array(paddingBytes) };
  }

  await using file = await open(path, 'wx+', FILE_MODE & (permissions?.mode ?? FILE_MODE));
  if (permissions) await setPermissions(file, permissions);
  await setExtentSizeHint(file.fd, EXTENT_SIZE_HINT_BYTES);
  for (const part of head) await file.writeFile(part);
  await file.truncate(fileBytes);
  await using direct = await openDirect(path);
  const isCloned = await copyData({ file, direct, mayClone: !isPreallocated }, [area], batches, options);
  await unshareWithItself(file, options);
  await verifyAndRepair(deps, { file, direct, area, metadata }, disk, options);
  return isCloned;
}

/** Syncs the disk and reads it back. Rewrites the parts that differ, and then does the same with those. */
async function verifyAndRepair(
  { compute, logger }: DiskFileDeps,
  { file, direct, area, metadata }: OpenDisk,
  { instance, data, digestsOf, reread }: NewDisk,
  options: AbortOptions,
): Promise<void> {
  const { fd } = file;
  let parts = metadata();
  let clusters = data;
  /** Returns the location of `clusters[index]`. */
  let areaOf = (index: number): DataArea => {
    const from = area.from + index * CLUSTER_BYTES;
    return { from, to: Math.min(from + CLUSTER_BYTES, area.to) };
  };
  const rangeOf = (index: number): FileRange => {
    const { from, to } = areaOf(index);
    return { fd, position: from, length: to - from };
  };
  for (let repairs = 0; ; repairs += 1) {
    await backdateAndSync(file);
    const wrongParts = await findDifferingMetadata(compute, fd, parts, options);
    const indexes = await findDifferingData(compute, { clusters, rangeOf, digestsOf }, options);
    if (wrongParts.length + indexes.length === 0) return;
    if (repairs === MAX_REPAIRS)
      throw new Error("the new disk still differs from the snapshot after it was rewritten. Check this host's disks");
    const counts = { dataClusters: indexes.length, metadataParts: wrongParts.length };
    logger.warn('rewriting parts of a new disk that differ from the snapshot', { instance, ...counts });

    const areas = Array.from(indexes, areaOf);
    const verified = clusters;
    parts = wrongParts;
    clusters = indexes.map((index) => verified[index] as number);
    areaOf = (index) => areas[index] as DataArea;
    // A short write is caught when the part is read back.
    for (const { position, bytes } of wrongParts) await file.write(bytes, 0, bytes.length, position);
    // Write new blocks, because a clone may have failed by sharing a bad one.
    if (clusters.length > 0) await copyData({ file, direct, mayClone: false }, areas, reread(clusters), options);
  }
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

/** Fills the areas in order. An unreadable source leaves zeros, which `verifyAndRepair` then finds. */
async function copyData(
  { file, direct, mayClone }: Pick<OpenDisk, 'file' | 'direct'> & { readonly mayClone: boolean },
  areas: readonly DataArea[],
  batches: NewDisk['batches'],
  options: AbortOptions,
): Promise<boolean> {
  let isCloned = true;
  const copying = { mayClone, skipsBadBlocks: true };
  const copier = createRangeCopier({ ...copying, isDirect: direct !== undefined });
  const unfilled = areas.filter(({ from, to }) => from < to).reverse();
  for await (const ranges of batches) {
    const { whole, tail } = planCopies(ranges, unfilled);
    if (!(await areInRegularFiles(ranges))) throw badRequest('a range is not within a regular file');
    if (!(await copier.copy((direct ?? file).fd, whole, options))) isCloned = false;
    // Write the partial last cluster through the page cache, because a direct write cannot end in the middle of a
    // block.
    if (tail) await createRangeCopier(copying).copy(file.fd, [tail], options);
  }
  if (unfilled.length > 0) throw badRequest("the disk's data is truncated");
  return isCloned;
}

/**
 * Rewrites blocks that occur twice in the disk. The copier clones no range twice, but different ranges can share their
 * blocks, for example after an operator has deduplicated the cache's file system.
 */
async function unshareWithItself({ fd }: FileHandle, options: AbortOptions): Promise<void> {
  const copies = (await listSelfSharedRanges(fd)).map((range) => ({ ...range, to: range.position }));
  await createRangeCopier({ mayClone: false, skipsBadBlocks: true }).copy(fd, copies, options);
}

/**
 * Lays out the ranges consecutively, and removes their space from `unfilled`, which has the next area last. The daemon
 * never specifies a destination offset, so it cannot overwrite the header or a table. `tail` is the partial cluster at the
 * end of the disk.
 */
function planCopies(ranges: readonly FileRange[], unfilled: DataArea[]) {
  const whole: RangeCopy[] = [];
  let tail: RangeCopy | undefined;
  for (const { fd, position, length } of ranges) {
    if (![position, length].every((bytes) => Number.isSafeInteger(bytes) && bytes >= 0))
      throw badRequest(`invalid file range of ${length} bytes at offset ${position}`);
    for (let done = 0; done < length;) {
      const area = unfilled.pop();
      if (!area) throw badRequest('the request contains more data than the disk');
      const partBytes = Math.min(length - done, area.to - area.from);
      const tailBytes = partBytes % CLUSTER_BYTES;
      const wholeBytes = partBytes - tailBytes;
      const end = area.from + partBytes;
      if (tailBytes > 0 && end < area.to) throw badRequest('a range ends in the middle of a cluster');
      whole.push({ fd, position: position + done, length: wholeBytes, to: area.from });
      if (tailBytes > 0) tail = { fd, position: position + done + wholeBytes, length: tailBytes, to: end - tailBytes };
      if (end < area.to) unfilled.push({ from: end, to: area.to });
      done += partBytes;
    }
  }
  return { whole, tail };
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
