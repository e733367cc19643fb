/** Compares two disks by the digests of their clusters. Cluster `i` begins at byte `i * 65536`; the last may be short. */
import { limits } from '@quarry/content';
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
    const { offsets, digests } = descriptorOf(pack);
    const first = (extents.offsets[i] ?? 0) / CLUSTER_BYTES;
    const from = extents.firstChunks[i] ?? 0;
    const to = from + (extents.chunkCounts[i] ?? 0);
    const lastBytes = (offsets[to] ?? 0) - (offsets[to - 1] ?? 0);
    const isLastFit = i === extents.count - 1 ? lastBytes <= CLUSTER_BYTES : lastBytes === CLUSTER_BYTES;
    const isAligned = Number.isInteger(first) && isLastFit && hasStep(offsets.subarray(from, to), CLUSTER_BYTES);
    if (!isAligned) throw new Error('the chunks of its raw image are no clusters');
    runs.push({ first, digests: digests.subarray(from * digestBytes, to * digestBytes) });
  }
  return runs;
}

function hasStep(offsets: ArrayLike<number>, bytes: number): boolean {
  for (let i = 1; i < offsets.length; i += 1) if ((offsets[i] ?? 0) - (offsets[i - 1] ?? 0) !== bytes) return false;
  return true;
}

/** The time is proportional to the data of both disks, whatever their size. */
export function compareDisks(disk: DiskDigests, backing: DiskDigests): Differences {
  const data = new ClusterList(disk);
  const zeroed = new ClusterList(backing);
  const shared = new ClusterList(backing);
  const above = new Cursor(disk);
  const below = new Cursor(backing);
  while (above.cluster < Infinity || below.cluster < Infinity) {
    const first = Math.min(above.cluster, below.cluster);
    const isAbove = above.cluster === first;
    const isBelow = below.cluster === first;
    const end = Math.min(isAbove ? above.end : above.cluster, isBelow ? below.end : below.cluster);
    if (isAbove && isBelow) {
      const own = above.take(end);
      const others = below.take(end);
      for (let i = 0; i < end - first; i += 1) (hasSameDigest(own, others, i) ? shared : data).push(first + i);
    } else {
      (isAbove ? above : below).take(end);
      (isAbove ? data : zeroed).pushRun(first, end);
    }
  }
  return { data: data.clusters, zeroed: zeroed.clusters, shared: shared.clusters };
}

function hasSameDigest(digests: Uint8Array, others: Uint8Array, index: number): boolean {
  const end = (index + 1) * digestBytes;
  for (let at = index * digestBytes; at < end; at += 1) if (digests[at] !== others[at]) return false;
  return true;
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
  const ranges: ImageRange[] = [];
  for (let i = 0; i < clusters.length; ) {
    const first = clusters[i] as number;
    let end = first;
    for (; i < clusters.length && clusters[i] === end; i += 1) end += 1;
    ranges.push({ from: first * CLUSTER_BYTES, to: Math.min(end * CLUSTER_BYTES, diskBytes) });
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

  pushRun(first: number, end: number): void {
    for (let cluster = first; cluster < end; cluster += 1) this.push(cluster);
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

  /** The cluster after the current run. */
  get end(): number {
    const { first, digests } = this.#runs[this.#run] as DigestRun;
    return first + digests.length / digestBytes;
  }

  /** Goes on to the cluster `end`, which is not after the current run. Returns the digests before it. */
  take(end: number): Uint8Array {
    const { first, digests } = this.#runs[this.#run] as DigestRun;
    const taken = digests.subarray(this.#at, (end - first) * digestBytes);
    this.#at += taken.length;
    if (this.#at === digests.length) {
      this.#run += 1;
      this.#at = 0;
    }
    return taken;
  }
}
