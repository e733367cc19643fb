/**
 * Compares two disks by their cluster digests. Cluster `i` starts at byte `i * 65536`, and the last cluster may be
 * shorter.
 */
import { limits, UNREADABLE_DIGEST } from '@quarry/content';
import type { Manifest, PackDescriptor, PackId } from '@quarry/content';
import type { ImageRange } from '@quarry/image';
import { CLUSTER_BYTES } from '@quarry/qcow2';

/** A run of consecutive clusters, with a 32-byte digest for each. */
export interface DigestRun {
  readonly first: number;
  readonly digests: Uint8Array;
}

/** The clusters of a disk that contain data, in ascending order. All other clusters are zero. */
export type DiskDigests = readonly DigestRun[];

/** Lists of cluster numbers, each in ascending order. */
export interface Differences {
  /** Clusters in which the disk has data that differs from its backing file. */
  readonly data: Uint32Array<ArrayBuffer>;
  /** Clusters that are zero in the disk but contain data in its backing file. */
  readonly zeroed: Uint32Array<ArrayBuffer>;
  /** Clusters that contain the same data in both. */
  readonly shared: Uint32Array<ArrayBuffer>;
}

const { digestBytes } = limits;

/**
 * Returns the cluster digests of a raw image, as views into its pack descriptors.
 * @throws Error unless every chunk is exactly one cluster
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
    if (!isAligned) throw new Error('the chunks of the raw image are not aligned to clusters');
    runs.push({ first, digests: digests.subarray(from * digestBytes, to * digestBytes) });
  }
  return runs;
}

function hasStep(offsets: ArrayLike<number>, bytes: number): boolean {
  for (let i = 1; i < offsets.length; i += 1) if ((offsets[i] ?? 0) - (offsets[i - 1] ?? 0) !== bytes) return false;
  return true;
}

/**
 * Compares a disk with its backing file, in time proportional to the amount of data in both, regardless of their
 * virtual size.
 */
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

/** Returns the digest of a cluster, or undefined if the cluster is all zeros. */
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

/** Returns the concatenated digests of the clusters. */
export function selectDigests(disk: DiskDigests, clusters: Uint32Array): Uint8Array {
  const selected = new Uint8Array(clusters.length * digestBytes);
  for (const [i, cluster] of clusters.entries()) selected.set(digestAt(disk, cluster) ?? [], i * digestBytes);
  return selected;
}

export function* eachDigest(disk: DiskDigests): Generator<Uint8Array> {
  for (const { digests } of disk)
    for (let at = 0; at < digests.length; at += digestBytes) yield digests.subarray(at, at + digestBytes);
}

/** Returns the digests with the clusters of the ranges marked as unreadable, so that no other disk shares them. */
export function withUnreadable(disk: DiskDigests, ranges: readonly ImageRange[]): DiskDigests {
  if (ranges.length === 0) return disk;
  const marked = disk.map(({ first, digests }) => ({ first, digests: Uint8Array.from(digests) }));
  for (const { from, to } of ranges)
    for (let at = from; at < to; at += CLUSTER_BYTES) digestAt(marked, at / CLUSTER_BYTES)?.set(UNREADABLE_DIGEST);
  return marked;
}

/** Merges consecutive clusters into byte ranges. */
export function rangesOf(clusters: Uint32Array, diskBytes: number): ImageRange[] {
  const ranges: ImageRange[] = [];
  for (let i = 0; i < clusters.length;) {
    const first = clusters[i] as number;
    let end = first;
    for (; i < clusters.length && clusters[i] === end; i += 1) end += 1;
    ranges.push({ from: first * CLUSTER_BYTES, to: Math.min(end * CLUSTER_BYTES, diskBytes) });
  }
  return ranges;
}

/**
 * A list of cluster numbers at four bytes each, sized for all data clusters of a disk. Pages that are never written use
 * no memory.
 */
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

/** Iterates over the clusters that contain data. After the last one, `cluster` is Infinity. */
class Cursor {
  readonly #runs: DiskDigests;
  #run = 0;
  /** Byte offset of the current digest within its run. */
  #at = 0;

  constructor(runs: DiskDigests) {
    this.#runs = runs;
  }

  get cluster(): number {
    return (this.#runs[this.#run]?.first ?? Infinity) + this.#at / digestBytes;
  }

  /** The first cluster after the current run. */
  get end(): number {
    const { first, digests } = this.#runs[this.#run] as DigestRun;
    return first + digests.length / digestBytes;
  }

  /**
   * Advances to cluster `end`, which must not be beyond the end of the current run. Returns the digests of the clusters
   * that it skipped.
   */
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
