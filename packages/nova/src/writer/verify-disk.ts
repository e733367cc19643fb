/** Reads a new disk back from the device, and compares it with what it should contain. Worker threads hash the data. */
import { limits, UNREADABLE_DIGEST } from '@quarry/content';
import type { Compute } from '@quarry/image/compute';
import { allFinished, type AbortOptions, type FileRange } from '@quarry/runtime';
import type { NewDisk } from './disk-writer.ts';

export type DiskCompute = Pick<Compute, 'digests' | 'digestRanges'>;

/** Bytes that the disk writer generates itself, and their offset in the file. */
export interface MetadataPart {
  readonly position: number;
  readonly bytes: Uint8Array;
}

/** Some of a disk's data clusters. */
export interface DataClusters extends Pick<NewDisk, 'digestsOf'> {
  /** The cluster numbers in the guest's disk, in ascending order. */
  readonly clusters: Uint32Array;
  /** Returns the location of `clusters[index]` in the file. */
  readonly rangeOf: (index: number) => FileRange;
}

/** Each block of 32 MiB is divided among the worker threads. */
const BLOCK_CLUSTERS = 512;
/** With a second block in flight, the other threads do not sit idle while the slowest one finishes. */
const BLOCKS_IN_FLIGHT = 2;
/** 64 GiB. The limit bounds the memory that a repair needs. */
const MAX_DIFFERING_CLUSTERS = 2 ** 20;

/**
 * Resolves to the parts that are unreadable or have other contents.
 * @throws the errors of `Compute`; the signal's reason
 */
export async function findDifferingMetadata(
  compute: DiskCompute,
  fd: number,
  parts: Iterable<MetadataPart>,
  { signal }: AbortOptions,
): Promise<MetadataPart[]> {
  const differing: MetadataPart[] = [];
  for (const part of parts) {
    signal?.throwIfAborted();
    const { position, bytes } = part;
    const found = await compute.digestRanges([{ fd, position, length: bytes.length }]);
    if (Buffer.compare(found, await compute.digests([bytes])) !== 0) differing.push(part);
  }
  return differing;
}

/**
 * Resolves to the indexes in `clusters` of those that are unreadable or do not match their digests, in ascending order.
 * @throws Error if too many differ; the errors of `Compute` and `digestsOf`; the signal's reason
 */
export async function findDifferingData(
  compute: DiskCompute,
  data: DataClusters,
  { signal }: AbortOptions,
): Promise<Uint32Array> {
  const differing: number[] = [];
  const blocks = readBlocks(data);
  const compareBlocks = async (): Promise<void> => {
    for await (const { first, ranges, expected } of blocks) {
      signal?.throwIfAborted();
      const found = await compute.digestRanges(ranges);
      for (const index of findMismatches(found, expected)) differing.push(first + index);
      if (differing.length > MAX_DIFFERING_CLUSTERS)
        throw new Error("more than 64 GiB of the new disk differ from the snapshot. Check this host's disks");
    }
  };
  await allFinished(Array.from({ length: BLOCKS_IN_FLIGHT }, compareBlocks));
  return Uint32Array.from(differing).sort();
}

async function* readBlocks({ clusters, rangeOf, digestsOf }: DataClusters) {
  for (let first = 0; first < clusters.length; first += BLOCK_CLUSTERS) {
    const block = clusters.subarray(first, first + BLOCK_CLUSTERS);
    yield { first, ranges: Array.from(block, (_, i) => rangeOf(first + i)), expected: await digestsOf(block) };
  }
}

function findMismatches(found: Uint8Array, expected: Uint8Array): number[] {
  const { digestBytes } = limits;
  const all = Buffer.from(found.buffer, found.byteOffset, found.length);
  if (all.equals(expected) && !all.includes(UNREADABLE_DIGEST)) return [];
  return Array.from({ length: found.length / digestBytes }, (_, i) => i).filter((i) => {
    const digest = all.subarray(i * digestBytes, (i + 1) * digestBytes);
    return (
      digest.equals(UNREADABLE_DIGEST) || !digest.equals(expected.subarray(i * digestBytes, (i + 1) * digestBytes))
    );
  });
}
