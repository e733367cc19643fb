/** Compares two disks by the digests of their clusters. Cluster `i` begins at byte `i * 65536`; the last may be short. */
import { chunkOffset, limits } from '@quarry/content';
import type { Manifest, PackDescriptor, PackId } from '@quarry/content';
import type { ImageRange } from '@quarry/image';
import { CLUSTER_BYTES } from '@quarry/qcow2';

/** Clusters that follow each other, with 32 bytes for each. */
export interface DigestRun {
  readonly first: number;
  readonly digests: Uint8Array;
}

/** The clusters of a disk that have data, in ascending order. All others are zeros. */
export type DiskDigests = readonly DigestRun[];

/** Numbers of clusters, in ascending order. */
export interface Differences {
  /** The disk has other data than its backing file. */
  readonly data: Uint32Array<ArrayBuffer>;
  /** The disk has zeros, and its backing file has data. */
  readonly zeroed: Uint32Array<ArrayBuffer>;
  /** Both have the same data. */
  readonly shared: Uint32Array<ArrayBuffer>;
}

const { digestBytes } = limits;

/**
 * The digests of a raw image. They share the memory of its descriptors. @throws Error unless each chunk is a cluster
 */
export function digestsOfRawImage(
  { packs, extents }: Manifest,
  descriptorOf: (pack: PackId) => PackDescriptor,
): DiskDigests {
  const runs: DigestRun[] = [];
  for (let i = 0; i < extents.count; i += 1) {
    const pack = packs[extents.packs[i] ?? -1];
    if (pack === undefined) continue;
    const descriptor = descriptorOf(pack);
    const first = (extents.offsets[i] ?? 0) / CLUSTER_BYTES;
    const from = extents.firstChunks[i] ?? 0;
    const to = from + (extents.chunkCounts[i] ?? 0);
    let isAligned = Number.isInteger(first);
    for (let chunk = from; chunk < to; chunk += 1) {
      const bytes = chunkOffset(descriptor, chunk + 1) - chunkOffset(descriptor, chunk);
      const isLast = i === extents.count - 1 && chunk === to - 1;
      isAligned &&= isLast ? bytes <= CLUSTER_BYTES : bytes === CLUSTER_BYTES;
    }
    if (!isAligned) throw new Error('the chunks of its raw image are no clusters');
    runs.push({ first, digests: descriptor.digests.subarray(from * digestBytes, to * digestBytes) });
  }
  return runs;
}

/** The time is proportional to the data of both disks, whatever their size. */
export function compareDisks(disk: DiskDigests, backing: DiskDigests): Differences {
  const data = new ClusterList(disk);
  const zeroed = new ClusterList(backing);
  const shared = new ClusterList(backing);
  const above = new Cursor(disk);
  const below = new Cursor(backing);
  while (above.cluster < Infinity || below.cluster < Infinity) {
    const cluster = Math.min(above.cluster, below.cluster);
    if (above.cluster > cluster) zeroed.push(cluster);
    else if (below.cluster === cluster && above.hasDigestOf(below)) shared.push(cluster);
    else data.push(cluster);
    if (above.cluster === cluster) above.advance();
    if (below.cluster === cluster) below.advance();
  }
  return { data: data.clusters, zeroed: zeroed.clusters, shared: shared.clusters };
}

/** The digest of one cluster. Undefined: it has only zeros. */
export function digestAt(disk: DiskDigests, cluster: number): Uint8Array | undefined {
  let low = 0;
  let high = disk.length;
  while (high - low > 1) {
    const middle = (low + high) >> 1;
    if ((disk[middle] as DigestRun).first <= cluster) low = middle;
    else high = middle;
  }
  const run = disk[low];
  if (!run || run.first > cluster) return undefined;
  const at = (cluster - run.first) * digestBytes;
  return at < run.digests.length ? run.digests.subarray(at, at + digestBytes) : undefined;
}

/** Joins clusters that follow each other. */
export function rangesOf(clusters: Uint32Array, diskBytes: number): ImageRange[] {
  const ranges: { from: number; to: number }[] = [];
  for (const cluster of clusters) {
    const from = cluster * CLUSTER_BYTES;
    const to = Math.min(from + CLUSTER_BYTES, diskBytes);
    const last = ranges.at(-1);
    if (last?.to === from) last.to = to;
    else ranges.push({ from, to });
  }
  return ranges;
}

/** Some clusters of a disk, with four bytes for each. The pages of the unused rest take no memory. */
class ClusterList {
  readonly #all: Uint32Array<ArrayBuffer>;
  #count = 0;

  constructor(disk: DiskDigests) {
    this.#all = new Uint32Array(disk.reduce((sum, { digests }) => sum + digests.length / digestBytes, 0));
  }

  get clusters(): Uint32Array<ArrayBuffer> {
    return this.#all.subarray(0, this.#count);
  }

  push(cluster: number): void {
    this.#all[this.#count] = cluster;
    this.#count += 1;
  }
}

/** Visits the clusters with data. After the last one, `cluster` is Infinity. */
class Cursor {
  readonly #runs: DiskDigests;
  #run = 0;
  /** The place of the digest in its run. */
  #at = 0;

  constructor(runs: DiskDigests) {
    this.#runs = runs;
  }

  get cluster(): number {
    return (this.#runs[this.#run]?.first ?? Infinity) + this.#at / digestBytes;
  }

  advance(): void {
    this.#at += digestBytes;
    if (this.#at < (this.#runs[this.#run]?.digests.length ?? 0)) return;
    this.#run += 1;
    this.#at = 0;
  }

  hasDigestOf(other: Cursor): boolean {
    const own = this.#runs[this.#run]?.digests;
    const others = other.#runs[other.#run]?.digests;
    for (let i = 0; i < digestBytes; i += 1) if (own?.[this.#at + i] !== others?.[other.#at + i]) return false;
    return true;
  }
}
