/** Creates the disks of a site's images and instances. A disk is the path of a file that qemu-img can read. */
import { randomBytes, randomUUID } from 'node:crypto';
import { rm, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { runToEnd } from '../system/processes.ts';

const MIB = 2 ** 20;
/** Quarry uses fixed 64 KiB chunks for a raw image only if the image looks like a disk. */
const EXT4_SIGNATURE = { offset: 0x438, bytes: [0x53, 0xef] };
const FORMATS = { qcow2: ['-O', 'qcow2'], compressed: ['-c', '-O', 'qcow2'], raw: ['-O', 'raw'] } as const;

export type DiskFormat = keyof typeof FORMATS;

/** Data that a guest writes. A number stands for that many MiB of random bytes. */
export type GuestWrite = readonly [offsetMiB: number, data: number | Uint8Array];

/** Only four bits of each byte are random, so that qemu-img can compress the clusters. */
export function compressibleBytes(length: number): Buffer {
  const bytes = randomBytes(length);
  for (let at = 0; at + 4 <= length; at += 4) bytes.writeInt32LE(bytes.readInt32LE(at) & 0x0f0f0f0f, at);
  return bytes;
}

/** Overwrites the first 4 KiB, so that the data looks like a file system without a partition table. */
export function asFileSystem(bytes: Buffer): Buffer {
  bytes.fill(0, 0, 4096).set(EXT4_SIGNATURE.bytes, EXT4_SIGNATURE.offset);
  return bytes;
}

/** Creates a qcow2 disk in `directory`. */
export async function createDisk(directory: string, sizeBytes: number, ...writes: GuestWrite[]): Promise<string> {
  const disk = join(directory, randomUUID());
  await runToEnd(['qemu-img', 'create', '-f', 'qcow2', disk, `${sizeBytes}`]);
  await writeToDisk(disk, ...writes);
  return disk;
}

/** Creates a raw disk in `directory`. */
export async function createRawDisk(directory: string, bytes: Uint8Array): Promise<string> {
  const disk = join(directory, randomUUID());
  await writeFile(disk, bytes);
  return disk;
}

/** Returns a new disk that differs from the qcow2 disk `backing` by these writes. */
export async function changeDisk(backing: string, ...writes: GuestWrite[]): Promise<string> {
  const disk = join(dirname(backing), randomUUID());
  await runToEnd(['qemu-img', 'create', '-f', 'qcow2', '-F', 'qcow2', '-b', backing, disk]);
  await writeToDisk(disk, ...writes);
  return disk;
}

/** Changes a qcow2 disk in place. */
export async function writeToDisk(disk: string, ...writes: GuestWrite[]): Promise<void> {
  if (writes.length === 0) return;
  await using files = new AsyncDisposableStack();
  const commands: string[] = [];
  for (const [index, [offsetMiB, data]] of writes.entries()) {
    const bytes = typeof data === 'number' ? randomBytes(data * MIB) : data;
    const source = files.adopt(`${disk}.${index}`, (path) => rm(path, { force: true }));
    await writeFile(source, bytes);
    commands.push('-c', `write -s ${source} ${offsetMiB * MIB} ${bytes.length}`);
  }
  await runToEnd(['qemu-io', '-t', 'unsafe', '-f', 'qcow2', ...commands, disk]);
}

/** Writes a disk's contents to a self-contained file, as Nova does for a snapshot. */
export async function convertDisk(disk: string, format: DiskFormat, path: string): Promise<void> {
  await runToEnd(['qemu-img', 'convert', ...FORMATS[format], disk, path]);
}

export async function readDiskBytes(disk: string): Promise<number> {
  const { stdout } = await runToEnd(['qemu-img', 'info', '--output=json', disk]);
  return (JSON.parse(stdout) as { 'virtual-size': number })['virtual-size'];
}
