import { execFile } from 'node:child_process';
import { open, type FileHandle } from 'node:fs/promises';
import { promisify } from 'node:util';
import { CLUSTER_BYTES, encodeDisk } from '@quarry/qcow2';
import { createWriteBehind, type AbortOptions } from '@quarry/runtime';
import { FILE_MODE } from './instance-files.ts';
import { badRequest, refused, type NewDisk } from './placer.ts';

/** Bytes in one write. From 512 KiB on, the kernel allocates pages so large that a write takes longer. */
const WRITE_BYTES = 7 * CLUSTER_BYTES;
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

/**
 * Creates and syncs a qcow2 file. Its header and tables are made here, so the daemon chooses only the content. If it
 * rejects, the caller must delete the file.
 * @throws PlacerError PLACER_BAD_REQUEST, PLACER_REFUSED; the system's errors; the signal's reason
 */
export async function writeDisk(
  { path, virtualBytes, backingFile }: DiskFile,
  { dataCount, zeroedCount, bytes }: NewDisk,
  { signal }: AbortOptions,
): Promise<void> {
  if (virtualBytes % SECTOR_BYTES !== 0 || virtualBytes > MAX_DISK_BYTES)
    throw refused(`a disk cannot have ${virtualBytes} bytes`);
  const body = createReader(bytes);
  const clusterCount = Math.ceil(virtualBytes / CLUSTER_BYTES);
  const data = await readClusterList(body, dataCount, clusterCount);
  const zeroed = await readClusterList(body, zeroedCount, clusterCount);
  const { head, fileBytes } = encodeDisk({ virtualBytes, backingFile, data, zeroed });
  const paddingBytes = data.at(-1) === clusterCount - 1 ? clusterCount * CLUSTER_BYTES - virtualBytes : 0;

  await using file = await open(path, 'wx', FILE_MODE);
  for (const part of head) await file.writeFile(part);
  const behind = createWriteBehind(file);
  const buffer = new Uint8Array(WRITE_BYTES);
  for (let leftBytes = dataCount * CLUSTER_BYTES - paddingBytes; leftBytes > 0; leftBytes -= WRITE_BYTES) {
    signal?.throwIfAborted();
    const block = buffer.subarray(0, leftBytes);
    await body.fill(block);
    await file.writeFile(block);
    behind.wrote(block.length);
  }
  if (await body.hasMore()) throw badRequest('the request has more data than the disk');
  await file.truncate(fileBytes);
  await behind.settle();
  await backdateAndSync(file);
}

/** Like `flatten`, for a file of `writeDisk` that Nova does not know yet. Syncs it again. */
export async function flattenNewDisk(path: string, backingFile: string, options: AbortOptions): Promise<void> {
  // Only a descriptor that is open during a failed write is sure to report it.
  await using file = await open(path, 'r+');
  await flatten(path, backingFile, options);
  await backdateAndSync(file);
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

async function readClusterList(body: Reader, count: number, clusterCount: number): Promise<Uint32Array> {
  if (!(Number.isInteger(count) && count >= 0 && count <= clusterCount))
    throw badRequest(`a disk of ${clusterCount} clusters has no list of ${count}`);
  const clusters = new Uint32Array(count);
  await body.fill(new Uint8Array(clusters.buffer));
  if (clusters.every((cluster, i) => cluster > (clusters[i - 1] ?? -1) && cluster < clusterCount)) return clusters;
  throw badRequest('the clusters are not in ascending order, or lie outside of the disk');
}

interface Reader {
  hasMore(): Promise<boolean>;
  fill(target: Uint8Array): Promise<void>;
}

function createReader(bytes: AsyncIterable<Uint8Array>): Reader {
  const parts = bytes[Symbol.asyncIterator]();
  let rest: Uint8Array = new Uint8Array();
  const hasMore = async (): Promise<boolean> => {
    while (rest.length === 0) {
      const next = await parts.next();
      if (next.done) return false;
      rest = next.value;
    }
    return true;
  };
  return {
    hasMore,
    async fill(target) {
      for (let filled = 0; filled < target.length; ) {
        if (!(await hasMore())) throw badRequest('the data of the disk ends too early');
        const part = rest.subarray(0, target.length - filled);
        target.set(part, filled);
        filled += part.length;
        rest = rest.subarray(part.length);
      }
    },
  };
}
