import { createCipheriv } from 'node:crypto';
import { mkdir, open } from 'node:fs/promises';
import type { FileHandle } from 'node:fs/promises';
import { join } from 'node:path';
import { createSeededRandom } from '@quarry/runtime';

export interface MakeImagesOptions {
  /** Created if missing. Existing images with the same names are overwritten. */
  readonly dir: string;
  /** The same options produce the same bytes on every machine. */
  readonly seed: number;
  /** Amount of data in the base image. Its virtual size is twice as large, and the remainder is zeros. */
  readonly baseBytes: number;
  /** Number of snapshots to derive from the base image. */
  readonly snapshots: number;
  readonly format?: 'qcow2' | 'raw';
  readonly signal?: AbortSignal | undefined;
}

export interface GeneratedImage {
  /** The file name, such as `base.qcow2` or `vm-01.qcow2`. */
  readonly name: string;
  readonly path: string;
  readonly sizeBytes: number;
}

/**
 * A virtual disk with one entry per cluster. 0 is an all-zero cluster, and any other value identifies the cluster's
 * contents.
 */
type Disk = Uint32Array;

const CLUSTER_BYTES = 64 * 1024;
const WRITE_BYTES = 16 * CLUSTER_BYTES;
/**
 * Fraction of a snapshot's data that is unique to it. Half of that data represents modified files, and half new files.
 */
const UNIQUE_FRACTION = 0.05;

/**
 * Generates disk images like those that Nova shelves: a base image, and snapshots that differ from it in a few
 * clusters.
 * @throws RangeError if a qcow2 image would contain more than 2 GiB of data
 */
export async function makeImages(options: MakeImagesOptions): Promise<GeneratedImage[]> {
  const { dir, seed, baseBytes, snapshots, format = 'qcow2', signal } = options;
  await mkdir(dir, { recursive: true });
  const base = baseDisk(Math.ceil(baseBytes / CLUSTER_BYTES));
  const images: GeneratedImage[] = [];
  for (let number = 0; number <= snapshots; number += 1) {
    const name = `${number === 0 ? 'base' : `vm-${String(number).padStart(2, '0')}`}.${format}`;
    const path = join(dir, name);
    const disk = number === 0 ? base : snapshotOf(base, number, seed);
    images.push({ name, path, sizeBytes: await writeImage(path, disk, { seed, format, signal }) });
  }
  return images;
}

/** Alternates 512 KiB of data with 512 KiB of free space. */
function baseDisk(dataClusters: number): Disk {
  const disk = new Uint32Array(Math.ceil(dataClusters / 8) * 16);
  for (let i = 0; i < dataClusters; i += 1) disk[Math.floor(i / 8) * 16 + (i % 8)] = i + 1;
  return disk;
}

function snapshotOf(base: Disk, number: number, seed: number): Disk {
  const disk = base.slice();
  const random = createSeededRandom(seed + number);
  for (let left = Math.ceil((disk.length / 2) * UNIQUE_FRACTION); left > 0; left -= 1) {
    const at = Math.floor(random.next() * disk.length);
    disk[at] = number * disk.length + at + 1;
  }
  return disk;
}

/** Writes the image and returns its file size in bytes. */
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
    // Free clusters are holes in a raw image, and take up no space in a qcow2 file.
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
 * Fills a cluster with random bytes followed by repeats of them. zstd compresses the result about 2.5x, like a Linux
 * guest's files.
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
/** The qcow2 table entry flag for a cluster whose refcount is exactly one. */
const COPIED = 1n << 63n;

/**
 * Builds the leading clusters of a qcow2 file: the header, refcount table, refcount block, L1 table and L2 tables. The
 * data clusters follow in disk order. See QEMU's docs/interop/qcow2.txt, version 3.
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
  bytes.writeUInt32BE(l2Tables, 36); // L1 table entries
  bytes.writeBigUInt64BE(BigInt(l1), 40);
  bytes.writeBigUInt64BE(BigInt(refcountTable), 48);
  bytes.writeUInt32BE(1, 56); // refcount table size in clusters
  bytes.writeUInt32BE(4, 96); // refcount width: 2^4 bits
  bytes.writeUInt32BE(112, 100); // header length
  return bytes;
}

const BLOCK_BYTES = 1 << 20;

/**
 * Compares two files and returns the number of bytes that differ, including bytes past the end of the shorter file. It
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
