import type { FileHandle } from 'node:fs/promises';
import { isZero, limits } from '@quarry/content';
import type { Compute } from '@quarry/image';
import { CLUSTER_BYTES } from '@quarry/qcow2';
import { allFinished, type Abortable, type FileHole } from '@quarry/runtime';
import { findHoles } from '@quarry/runtime/linux';
import type { DigestRun, DiskDigests } from './compare-disks.ts';

/** Holes smaller than this are read instead of skipped. */
const MIN_HOLE_BYTES = 2 ** 20;
/** Each block is divided among the worker threads. */
const BLOCK_BYTES = 32 * 2 ** 20;
/** With a second block in flight, the other threads do not sit idle while the slowest one finishes. */
const BLOCKS_IN_FLIGHT = 2;

/**
 * Returns the cluster digests of a raw disk file, which worker threads read from the device. An unreadable cluster has
 * `UNREADABLE_DIGEST`.
 * @throws Error if the file shrinks during the scan; system errors; the signal's reason
 */
export async function digestFile(
  compute: Pick<Compute, 'digestRanges'>,
  file: FileHandle,
  { signal, onPosition }: Abortable & { readonly onPosition?: (offset: number) => void },
): Promise<DiskDigests> {
  const { size } = await file.stat();
  const blocks = blocksBetween(await findLargeHoles(file, { signal }), size, BLOCK_BYTES);
  const runs: DigestRun[] = [];
  const digestBlocks = async (): Promise<void> => {
    for (const { offset, length } of blocks) {
      signal.throwIfAborted();
      onPosition?.(offset);
      const clusters = Array.from({ length: Math.ceil(length / CLUSTER_BYTES) }, (_, i) => ({
        fd: file.fd,
        position: offset + i * CLUSTER_BYTES,
        length: Math.min(CLUSTER_BYTES, length - i * CLUSTER_BYTES),
      }));
      runs.push(...withoutZeros({ first: offset / CLUSTER_BYTES, digests: await compute.digestRanges(clusters) }));
    }
  };
  await allFinished(Array.from({ length: BLOCKS_IN_FLIGHT }, digestBlocks));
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
