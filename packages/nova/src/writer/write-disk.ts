import { execFile } from 'node:child_process';
import { constants, fstat } from 'node:fs';
import { open, type FileHandle } from 'node:fs/promises';
import { promisify } from 'node:util';
import { CLUSTER_BYTES, encodeDisk } from '@quarry/qcow2';
import { errorCode, type AbortOptions, type FileRange } from '@quarry/runtime';
import { createRangeCopier, type RangeCopy } from '@quarry/runtime/linux';
import { FILE_MODE } from './instance-files.ts';
import { badRequest, refused, type NewDisk } from './disk-writer.ts';

const SECTOR_BYTES = 512;
/** The limit of `encodeDisk`, and of ext4 for a raw file. */
const MAX_DISK_BYTES = 16 * 2 ** 40;
/** The modification time of a new disk lies this far in the past. So any later write changes it, on any file system. */
const BACKDATED_MS = 2000;

export interface DiskFile {
  readonly path: string;
  readonly virtualBytes: number;
  readonly backingFile: string | undefined;
}

/** The part of a qcow2 file that has the guest's data, as positions in the file. */
interface DataArea {
  readonly from: number;
  readonly to: number;
}

/**
 * Creates and syncs a qcow2 file. Its header and tables are made here, so the daemon chooses only the content. If it
 * rejects, the caller must delete the file. Resolves to whether all whole clusters were cloned.
 * @throws WriterError WRITER_BAD_REQUEST, WRITER_REFUSED; the system's errors; the signal's reason
 */
export async function writeDisk(
  { path, virtualBytes, backingFile }: DiskFile,
  { data, zeroed, batches }: NewDisk,
  options: AbortOptions,
): Promise<boolean> {
  const clusterCount = countClusters(virtualBytes);
  for (const clusters of [data, zeroed]) checkClusters(clusters, clusterCount);
  const { head, fileBytes } = encodeDisk({ virtualBytes, backingFile, data, zeroed });
  const paddingBytes = data.at(-1) === clusterCount - 1 ? clusterCount * CLUSTER_BYTES - virtualBytes : 0;
  const area = { from: fileBytes - data.length * CLUSTER_BYTES, to: fileBytes - paddingBytes };

  await using file = await open(path, 'wx', FILE_MODE);
  for (const part of head) await file.writeFile(part);
  await file.truncate(fileBytes);
  await using direct = await openDirect(path);
  const isCloned = await copyData({ file, direct }, area, batches, options);
  await backdateAndSync(file);
  return isCloned;
}

/** @throws WriterError WRITER_REFUSED if no disk can have this size */
export function countClusters(virtualBytes: number): number {
  if (virtualBytes % SECTOR_BYTES !== 0 || virtualBytes > MAX_DISK_BYTES)
    throw refused(`a disk cannot have ${virtualBytes} bytes`);
  return Math.ceil(virtualBytes / CLUSTER_BYTES);
}

function checkClusters(clusters: Uint32Array, clusterCount: number): void {
  let isAscending = true;
  for (let i = 1; i < clusters.length; i += 1) isAscending &&= (clusters[i - 1] as number) < (clusters[i] as number);
  if (!isAscending || (clusters.at(-1) ?? -1) >= clusterCount)
    throw badRequest('the clusters are not in ascending order, or lie outside of the disk');
}

/** QEMU does not read the disk from the page cache, so a copy there only costs time. Undefined: it is unavoidable. */
function openDirect(path: string): Promise<FileHandle | undefined> {
  return open(path, constants.O_WRONLY | constants.O_DIRECT).catch((error: unknown) => {
    if (errorCode(error) !== 'EINVAL') throw error;
    return undefined;
  });
}

async function copyData(
  { file, direct }: { readonly file: FileHandle; readonly direct: FileHandle | undefined },
  area: DataArea,
  batches: NewDisk['batches'],
  options: AbortOptions,
): Promise<boolean> {
  let isCloned = true;
  const copier = createRangeCopier({ isDirect: direct !== undefined });
  let { from } = area;
  for await (const ranges of batches) {
    const { whole, tail, end } = planCopies(ranges, { from, to: area.to });
    await checkSources(ranges);
    if (!(await copier.copy((direct ?? file).fd, whole, options))) isCloned = false;
    // A direct write cannot end within a block of the disk.
    if (tail) await createRangeCopier().copy(file.fd, [tail], options);
    from = end;
  }
  if (from < area.to) throw badRequest('the data of the disk ends too early');
  return isCloned;
}

/**
 * Puts the ranges one after another at the start of the area. The caller names no position in the disk, so it cannot
 * reach the header or a table. `tail` is the short cluster at the end of the disk.
 */
function planCopies(ranges: readonly FileRange[], area: DataArea) {
  const whole: RangeCopy[] = [];
  let tail: RangeCopy | undefined;
  let end = area.from;
  for (const { fd, position, length } of ranges) {
    if (![position, length].every((bytes) => Number.isSafeInteger(bytes) && bytes >= 0))
      throw badRequest(`a file has no range of ${length} bytes at ${position}`);
    if (end + length > area.to) throw badRequest('the request has more data than the disk');
    const tailBytes = length % CLUSTER_BYTES;
    const wholeBytes = length - tailBytes;
    if (tailBytes > 0 && end + length < area.to) throw badRequest('a range ends within a cluster');
    whole.push({ fd, position, length: wholeBytes, to: end });
    if (tailBytes > 0) tail = { fd, position: position + wholeBytes, length: tailBytes, to: end + wholeBytes };
    end += length;
  }
  return { whole, tail, end };
}

/** A pipe or a device could block a thread. A file in /proc, whose size is 0, could show what only Nova may read. */
async function checkSources(ranges: readonly FileRange[]): Promise<void> {
  for (const [fd, ofFile] of Map.groupBy(ranges, (range) => range.fd)) {
    const stats = await promisify(fstat)(fd);
    if (!stats.isFile() || ofFile.some(({ position, length }) => position + length > stats.size))
      throw badRequest('a range does not lie in a regular file');
  }
}

/**
 * Copies the data of the backing file into a disk, which then has none. The header has Nova's path of the backing file,
 * which may lead nowhere in this process. Rejects with the error of qemu-img.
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
