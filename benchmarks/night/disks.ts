// Disk contents are generated on the fly instead of stored, so the benchmark needs disk space only for the data that
// Quarry itself writes.
import { createCipheriv } from 'node:crypto';
import { open } from 'node:fs/promises';
import { CLUSTER_BYTES, encodeDisk } from '@quarry/qcow2';
import { runToEnd } from '@quarry/rig';
import { createSeededRandom, type Abortable } from '@quarry/runtime';

/** One byte per cluster: `HOLE`, `OF_BASE`, `CHANGED`, `COMPRESSIBLE` or `REPEATED`. */
export type Disk = Uint8Array;
const [HOLE, OF_BASE, CHANGED, COMPRESSIBLE, REPEATED] = [0, 1, 2, 3, 4];
/** The number of different `REPEATED` clusters. */
const PERIOD_CLUSTERS = 4096;

export interface Content {
  readonly sizeBytes: number;
  read(): Iterable<Uint8Array>;
}

const BLOCK_CLUSTERS = 16;
const REUSED_BLOCKS = 4;
const NOISE_BYTES = 8 * 2 ** 20;
const SECTOR_BYTES = 512;
const zeroKey = Buffer.alloc(16);
const noise = createCipheriv('aes-128-ctr', zeroKey, zeroKey).update(Buffer.alloc(NOISE_BYTES + CLUSTER_BYTES));
/**
 * Distribution of the lengths of changed runs, in clusters. `part` is the fraction of all runs. Most runs are short,
 * but most bytes are in long runs.
 */
const RUNS = [
  { part: 0.5, least: 1, most: 1 },
  { part: 0.3, least: 2, most: 4 },
  { part: 0.15, least: 5, most: 32 },
  { part: 0.05, least: 33, most: 256 },
] as const;
/** The fraction of the changed blocks that overwrite data from the base image. */
const OVERWRITE_FRACTION = 0.05;
/** The ratio of a disk's virtual size to the amount of data on it. */
const SPARSENESS = 16;

/**
 * Fills a cluster with data that is unique unless it is `REPEATED`. Its first sector is mostly zeros, because recent
 * Nova releases reject a random partition table.
 */
function fillCluster(target: Buffer, cluster: number, kind: number): Buffer {
  const index = kind === REPEATED ? cluster % PERIOD_CLUSTERS : cluster;
  const from = (Math.imul(index, 0x9e3779b1) >>> 0) % NOISE_BYTES;
  if (kind >= COMPRESSIBLE) target.fill(1 + (index % 255), 0, CLUSTER_BYTES);
  else noise.copy(target, 0, from, from + CLUSTER_BYTES);
  target.fill(0, 0, SECTOR_BYTES).write(`${kind} ${index}`, 128);
  return target;
}

export function baseDisk(bytes: number): Disk {
  return new Uint8Array(Math.ceil(bytes / CLUSTER_BYTES)).fill(OF_BASE);
}

/** Returns the disk after its guest has written `bytes` at random offsets. The result is deterministic. */
export function changedDisk(base: Disk, bytes: number, { sparseness = SPARSENESS, isCompressible = false } = {}): Disk {
  const kind = isCompressible ? COMPRESSIBLE : CHANGED;
  const count = Math.ceil(bytes / CLUSTER_BYTES);
  const disk = new Uint8Array(sparseness * (base.length + count));
  disk.set(base);
  const random = createSeededRandom(1);
  const scatter = (wanted: number, from: number, to: number): void => {
    for (let left = wanted; left > 0;) {
      let draw = random.next();
      const { least, most } = RUNS.find(({ part }) => (draw -= part) < 0) ?? RUNS[0];
      const first = from + Math.floor(random.next() * (to - from));
      const end = Math.min(to, first + least + Math.floor(random.next() * (most - least + 1)));
      for (let i = first; i < end && left > 0; i += 1) if (disk[i] !== kind) [disk[i], left] = [kind, left - 1];
    }
  };
  const inBase = Math.floor(Math.min(OVERWRITE_FRACTION * count, base.length / 5));
  scatter(inBase, 0, base.length);
  scatter(count - inBase, base.length, disk.length);
  return disk;
}

/** Makes the compressible clusters repeat each other, except for the first `distinctBytes` of them. */
export function withRepeats(disk: Disk, distinctBytes: number): Disk {
  let left = distinctBytes / CLUSTER_BYTES;
  return disk.map((kind) => (kind === COMPRESSIBLE && (left -= 1) < 0 ? REPEATED : kind));
}

export function countRuns(disk: Disk): number {
  return disk.reduce((sum, kind, i) => sum + Number(kind >= CHANGED && disk[i - 1] !== kind), 0);
}

/**
 * Yields the allocated clusters in order. For a disk without holes, this is its raw image file. The blocks are reused,
 * so the consumer must apply backpressure.
 */
export function* dataOf(disk: Disk, clusters = clustersOf(disk)): Generator<Uint8Array> {
  const blocks: Buffer[] = [];
  for (let at = 0; at < clusters.length; at += BLOCK_CLUSTERS) {
    const inBlock = clusters.subarray(at, at + BLOCK_CLUSTERS);
    const block = (blocks[(at / BLOCK_CLUSTERS) % REUSED_BLOCKS] ??= Buffer.alloc(BLOCK_CLUSTERS * CLUSTER_BYTES));
    for (const [i, cluster] of inBlock.entries())
      fillCluster(block.subarray(i * CLUSTER_BYTES), cluster, disk[cluster] ?? HOLE);
    yield block.subarray(0, inBlock.length * CLUSTER_BYTES);
  }
}

function clustersOf(disk: Disk): Uint32Array {
  return Uint32Array.from(disk.keys().filter((cluster) => disk[cluster] !== HOLE));
}

export function qcow2Of(disk: Disk): Content {
  const data = clustersOf(disk);
  const encode = () => encodeDisk({ virtualBytes: disk.length * CLUSTER_BYTES, data });
  return {
    sizeBytes: encode().fileBytes,
    *read() {
      yield* withTablesFirst(Buffer.concat([...encode().head]));
      yield* dataOf(disk, data);
    },
  };
}

/**
 * Moves the refcount blocks behind the L1 and L2 tables. Quarry chooses the chunker from the tables in a file's first
 * MiB, where `qemu-img convert` puts them, but the refcount blocks of a large file would fill that space.
 */
function withTablesFirst(head: Buffer): readonly Buffer[] {
  const L1_OFFSET_AT = 40;
  const blocksAt = 2 * CLUSTER_BYTES;
  const l1At = Number(head.readBigUInt64BE(L1_OFFSET_AT));
  const move = (from: number, entries: number, bytes: number): void => {
    for (let at = from; at < from + 8 * entries; at += 8)
      if (head.readBigUInt64BE(at) !== 0n) head.writeBigUInt64BE(head.readBigUInt64BE(at) + BigInt(bytes), at);
  };
  move(L1_OFFSET_AT, 1, blocksAt - l1At);
  move(l1At, head.readUInt32BE(L1_OFFSET_AT - 4), blocksAt - l1At);
  move(CLUSTER_BYTES, CLUSTER_BYTES / 8, head.length - l1At);
  return [head.subarray(0, blocksAt), head.subarray(l1At), head.subarray(blocksAt, l1At)];
}

/** An entry in the output of `qemu-img map`. `depth` is 1 for data in the backing file. */
interface Extent {
  readonly start: number;
  readonly length: number;
  readonly data: boolean;
  readonly depth: number;
  readonly offset?: number;
}

/** Compares a prepared disk and its backing file with the guest's original disk. Rejects if any cluster differs. */
export async function checkDisk(paths: readonly [string, string], disk: Disk, { signal }: Abortable): Promise<void> {
  const [path, backingPath] = paths;
  await runToEnd(['qemu-img', 'check', '-q', path], { signal });
  const extents = JSON.parse(
    (await runToEnd(['qemu-img', 'map', '--output=json', path], { signal })).stdout,
  ) as Extent[];
  await using own = await open(path);
  await using backing = await open(backingPath);
  const [block, expected] = [Buffer.alloc(BLOCK_CLUSTERS * CLUSTER_BYTES), Buffer.alloc(CLUSTER_BYTES)];
  let cluster = 0;
  for (const { start, length, data, depth, offset = 0 } of extents)
    for (let at = 0; at < length; at += CLUSTER_BYTES, cluster += 1) {
      const inBlock = at % block.length;
      if (data && inBlock === 0)
        await (depth > 0 ? backing : own).read(block, 0, Math.min(block.length, length - at), offset + at);
      const kind = disk[cluster] ?? HOLE;
      const found = block.subarray(inBlock, inBlock + CLUSTER_BYTES);
      const isRight = data ? fillCluster(expected, cluster, kind).equals(found) : kind === HOLE;
      if (!isRight || start + at !== cluster * CLUSTER_BYTES)
        throw new Error(`cluster ${cluster} of ${path} differs from the guest's disk`);
    }
  if (cluster !== disk.length) throw new Error(`the size of ${path} differs from the guest's disk`);
}
