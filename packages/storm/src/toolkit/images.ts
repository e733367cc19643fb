import { createCipheriv } from 'node:crypto';
import { mkdir, open } from 'node:fs/promises';
import type { FileHandle } from 'node:fs/promises';
import { join } from 'node:path';
import { createSeededRandom } from '@quarry/runtime';

export interface MakeImagesOptions {
  /** Created if missing. Images of the same names in it are replaced. */
  readonly dir: string;
  /** The same numbers give the same bytes on every machine. */
  readonly seed: number;
  /** Data of the base image. Its virtual disk is twice as large, and the rest of it is zeros. */
  readonly baseBytes: number;
  /** Number of snapshots of the base. */
  readonly snapshots: number;
  readonly format?: 'qcow2' | 'raw';
  readonly signal?: AbortSignal | undefined;
}

export interface MadeImage {
  /** The file name: `base.qcow2`, `vm-01.qcow2`… */
  readonly name: string;
  readonly path: string;
  readonly sizeBytes: number;
}

/** A virtual disk: one number per cluster. 0 is a cluster of zeros, any other number names a content. */
type Disk = Uint32Array;

const CLUSTER_BYTES = 64 * 1024;
const WRITE_BYTES = 16 * CLUSTER_BYTES;
/** Part of its data that a snapshot shares with no other image: half changed files, half new ones. */
const OWN_PART = 0.05;

/**
 * Makes disk images as Nova shelves them: a base, and snapshots that differ from it in a few clusters.
 * @throws RangeError if a qcow2 image would have more than 2 GiB of data
 */
export async function makeImages(options: MakeImagesOptions): Promise<MadeImage[]> {
  const { dir, seed, baseBytes, snapshots, format = 'qcow2', signal } = options;
  await mkdir(dir, { recursive: true });
  const base = baseDisk(Math.ceil(baseBytes / CLUSTER_BYTES));
  const images: MadeImage[] = [];
  for (let number = 0; number <= snapshots; number += 1) {
    const name = `${number === 0 ? 'base' : `vm-${String(number).padStart(2, '0')}`}.${format}`;
    const path = join(dir, name);
    const disk = number === 0 ? base : snapshotOf(base, number, seed);
    images.push({ name, path, sizeBytes: await writeImage(path, disk, { seed, format, signal }) });
  }
  return images;
}

/** Runs of 512 KiB with data, and free space of the same size between them. */
function baseDisk(dataClusters: number): Disk {
  const disk = new Uint32Array(Math.ceil(dataClusters / 8) * 16);
  for (let i = 0; i < dataClusters; i += 1) disk[Math.floor(i / 8) * 16 + (i % 8)] = i + 1;
  return disk;
}

function snapshotOf(base: Disk, number: number, seed: number): Disk {
  const disk = base.slice();
  const random = createSeededRandom(seed + number);
  for (let left = Math.ceil((disk.length / 2) * OWN_PART); left > 0; left -= 1) {
    const at = Math.floor(random.next() * disk.length);
    disk[at] = number * disk.length + at + 1;
  }
  return disk;
}

/** Returns the size of the file in bytes. */
async function writeImage(
  path: string,
  disk: Disk,
  { seed, format, signal }: Pick<MakeImagesOptions, 'seed' | 'signal'> & { readonly format: 'qcow2' | 'raw' },
): Promise<number> {
  const tables = format === 'qcow2' ? qcow2Tables(disk) : Buffer.alloc(0);
  await using file = await open(path, 'w');
  const write = async (bytes: Buffer, offset: number): Promise<void> => {
    const { bytesWritten } = await file.write(bytes, 0, bytes.length, offset);
    if (bytesWritten < bytes.length) throw new Error(`Could not write ${path}: the disk is full.`);
  };
  await write(tables, 0);
  const buffer = Buffer.alloc(WRITE_BYTES);
  let filled = 0;
  let offset = tables.length;
  for (const [at, content] of disk.entries()) {
    if (content !== 0) {
      fillCluster(buffer.subarray(filled, filled + CLUSTER_BYTES), seed, content);
      filled += CLUSTER_BYTES;
    }
    // A raw image has a hole where the disk is free. A qcow2 image has nothing there.
    const isHole = content === 0 && format === 'raw';
    if (!isHole && filled < WRITE_BYTES && at < disk.length - 1) continue;
    signal?.throwIfAborted();
    if (filled > 0) await write(buffer.subarray(0, filled), offset);
    offset += filled + (isHole ? CLUSTER_BYTES : 0);
    filled = 0;
  }
  await file.truncate(offset);
  return offset;
}

const RANDOM_BYTES = 22 * 1024;
const zeros = Buffer.alloc(RANDOM_BYTES);

/**
 * Random bytes, then copies of parts of them: zstd compresses them about 2.5 times, like the files of a Linux guest.
 */
function fillCluster(target: Buffer, seed: number, content: number): void {
  const key = Buffer.alloc(16);
  const counter = Buffer.alloc(16);
  key.writeUInt32BE(seed, 0);
  counter.writeUInt32BE(content, 0);
  createCipheriv('aes-128-ctr', key, counter).update(zeros).copy(target);
  for (let at = RANDOM_BYTES; at < CLUSTER_BYTES; at += 512) {
    const from = target.readUInt16BE(at / 4) % (RANDOM_BYTES - 512);
    target.copyWithin(at, from, from + 512);
  }
}

const L2_ENTRIES = CLUSTER_BYTES / 8;
const MAX_FILE_CLUSTERS = CLUSTER_BYTES / 2;
/** In a table entry: exactly one reference exists. */
const COPIED = 1n << 63n;

/**
 * The first clusters of a qcow2 file: header, refcount table, refcount block, L1 table and L2 tables. The data follows
 * in the order of the disk. The format is described in qemu's docs/interop/qcow2.txt, version 3.
 */
function qcow2Tables(disk: Disk): Buffer {
  const l2Tables = Math.ceil(disk.length / L2_ENTRIES);
  let next = 4 + l2Tables;
  const bytes = Buffer.alloc(next * CLUSTER_BYTES);
  const [refcountTable, refcountBlock, l1, l2] = [1, 2, 3, 4].map((cluster) => cluster * CLUSTER_BYTES) as [
    number,
    number,
    number,
    number,
  ];
  for (const [at, content] of disk.entries()) {
    if (content === 0) continue;
    bytes.writeBigUInt64BE(COPIED | BigInt(next * CLUSTER_BYTES), l2 + at * 8);
    next += 1;
  }
  if (next > MAX_FILE_CLUSTERS)
    throw new RangeError('The demo cannot create a qcow2 image with more than 2 GiB of data.');
  for (let i = 0; i < l2Tables; i += 1) bytes.writeBigUInt64BE(COPIED | BigInt(l2 + i * CLUSTER_BYTES), l1 + i * 8);
  for (let i = 0; i < next; i += 1) bytes.writeUInt16BE(1, refcountBlock + i * 2);
  bytes.writeBigUInt64BE(BigInt(refcountBlock), refcountTable);
  bytes.write('QFI\xfb', 0, 'latin1');
  bytes.writeUInt32BE(3, 4); // version
  bytes.writeUInt32BE(16, 20); // cluster size: 2^16
  bytes.writeBigUInt64BE(BigInt(disk.length * CLUSTER_BYTES), 24);
  bytes.writeUInt32BE(l2Tables, 36); // entries of the L1 table
  bytes.writeBigUInt64BE(BigInt(l1), 40);
  bytes.writeBigUInt64BE(BigInt(refcountTable), 48);
  bytes.writeUInt32BE(1, 56); // clusters of the refcount table
  bytes.writeUInt32BE(4, 96); // size of a refcount: 2^4 bits
  bytes.writeUInt32BE(112, 100); // length of the header
  return bytes;
}

const BLOCK_BYTES = 1 << 20;

/**
 * Compares two files and returns how many bytes differ. Bytes that only one file has count as wrong. This function
 * shares no code with the programs that write the files.
 */
export async function countWrongBytes(
  pathA: string,
  pathB: string,
  options: { readonly signal?: AbortSignal } = {},
): Promise<number> {
  await using a = await open(pathA, 'r');
  await using b = await open(pathB, 'r');
  const bufferA = Buffer.alloc(BLOCK_BYTES);
  const bufferB = Buffer.alloc(BLOCK_BYTES);
  let wrong = 0;
  for (let at = 0; ; at += BLOCK_BYTES) {
    options.signal?.throwIfAborted();
    const [lengthA, lengthB] = await Promise.all([readFully(a, bufferA, at), readFully(b, bufferB, at)]);
    if (lengthA === 0 && lengthB === 0) return wrong;
    const common = Math.min(lengthA, lengthB);
    if (bufferA.compare(bufferB, 0, common, 0, common) !== 0) {
      for (let i = 0; i < common; i += 1) if (bufferA[i] !== bufferB[i]) wrong += 1;
    }
    wrong += Math.max(lengthA, lengthB) - common;
  }
}

async function readFully(file: FileHandle, into: Buffer, position: number): Promise<number> {
  let filled = 0;
  while (filled < into.length) {
    const { bytesRead } = await file.read(into, filled, into.length - filled, position + filled);
    if (bytesRead === 0) break;
    filled += bytesRead;
  }
  return filled;
}
