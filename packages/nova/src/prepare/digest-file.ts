import type { FileHandle } from 'node:fs/promises';
import { isZero, limits } from '@quarry/content';
import type { Compute } from '@quarry/image';
import { CLUSTER_BYTES } from '@quarry/qcow2';
import type { Abortable, FileHole } from '@quarry/runtime';
import { findHoles } from '@quarry/runtime/linux';
import type { DigestRun, DiskDigests } from './compare-disks.ts';
import { createSharedScans, type SharedScans } from './shared-scans.ts';

/** Holes smaller than this are read instead of skipped. */
const MIN_HOLE_BYTES = 2 ** 20;
/** Each block is divided among the worker threads. */
const BLOCK_BYTES = 32 * 2 ** 20;

interface DigestOptions extends Abortable {
  readonly onPosition?: (offset: number) => void;
  /** The scans with which this one shares its reads. */
  readonly scans?: SharedScans<DiskDigests>;
}

/**
 * Returns the cluster digests of a raw disk file, which worker threads read from the device. An unreadable cluster has
 * `UNREADABLE_DIGEST`.
 * @throws Error if the file shrinks during the scan; system errors; the signal's reason
 */
export async function digestFile(
  compute: Pick<Compute, 'digestRanges'>,
  file: FileHandle,
  { signal, onPosition, scans = createSharedScans() }: DigestOptions,
): Promise<DiskDigests> {
  const stats = await file.stat({ bigint: true });
  const size = Number(stats.size);
  const digestBlock = async ({ offset, length }: FileHole): Promise<DiskDigests> => {
    onPosition?.(offset);
    const clusters = Array.from({ length: Math.ceil(length / CLUSTER_BYTES) }, (_, i) => ({
      fd: file.fd,
      position: offset + i * CLUSTER_BYTES,
      length: Math.min(CLUSTER_BYTES, length - i * CLUSTER_BYTES),
    }));
    return [...withoutZeros({ first: offset / CLUSTER_BYTES, digests: await compute.digestRanges(clusters) })];
  };
  const blocks = blocksBetween(await findLargeHoles(file, { signal }), size, BLOCK_BYTES);
  const parts = new Map(blocks.map((block) => [`${block.offset} ${block.length}`, () => digestBlock(block)]));
  // The key has no timestamps, because Nova and libvirt change them whenever an instance starts on the file.
  const runs = (await scans.run(`${stats.dev} ${stats.ino} ${size}`, parts, { signal })).flat();
  if ((await file.stat()).size < size) throw new Error('the base file in _base was truncated while it was being read');
  return runs.sort((a, b) => a.first - b.first);
}

/** Returns the holes that `digestFile` skips. */
export function findLargeHoles(file: FileHandle, { signal }: Abortable): Promise<readonly FileHole[]> {
  return findHoles(file, { signal, minBytes: MIN_HOLE_BYTES });
}

/** Yields the clusters that are not entirely inside a hole, in blocks of at most `maxBytes`. */
function* blocksBetween(holes: readonly FileHole[], size: number, maxBytes: number): Generator<FileHole> {
  let at = 0;
  for (const hole of [...holes, { offset: size, length: 0 }]) {
    const end = Math.min(size, Math.ceil(hole.offset / CLUSTER_BYTES) * CLUSTER_BYTES);
    for (; at < end; at += maxBytes) yield { offset: at, length: Math.min(maxBytes, end - at) };
    at = Math.floor((hole.offset + hole.length) / CLUSTER_BYTES) * CLUSTER_BYTES;
  }
}

/** Splits a run at its all-zero clusters, for which `DigestRanges` returns an all-zero digest. */
function* withoutZeros({ first, digests }: DigestRun): Generator<DigestRun> {
  const { digestBytes } = limits;
  let from = 0;
  for (let at = 0; at <= digests.length; at += digestBytes) {
    if (at < digests.length && !isZero(digests.subarray(at, at + digestBytes))) continue;
    if (at > from) yield { first: first + from / digestBytes, digests: digests.subarray(from, at) };
    from = at + digestBytes;
  }
}
