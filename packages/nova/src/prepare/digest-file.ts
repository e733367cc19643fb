import type { FileHandle } from 'node:fs/promises';
import { isZero, limits } from '@quarry/content';
import type { Compute } from '@quarry/image';
import { CLUSTER_BYTES } from '@quarry/qcow2';
import { findHoles, type Abortable, type FileHole } from '@quarry/runtime';
import type { DigestRun, DiskDigests } from './compare-disks.ts';

/** Smaller holes are read. */
const MIN_HOLE_BYTES = 2 ** 20;
/** The threads divide a block among them. */
const BLOCK_BYTES = 16 * 2 ** 20;
/** With a second block, no thread waits for the slowest one. */
const BLOCKS_UNDER_WAY = 2;

/** Called with the size of each block. The next one waits for the result. */
export type Pace = (bytes: number, options: Abortable) => Promise<void>;

/**
 * Returns the digests of the clusters of a raw disk. Other threads read and hash it.
 * @throws Error if the file becomes shorter; the system's errors; the signal's reason
 */
export async function digestFile(
  compute: Pick<Compute, 'digestRanges'>,
  file: FileHandle,
  { signal, onPosition, pace }: Abortable & { readonly onPosition?: (offset: number) => void; readonly pace?: Pace },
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
      await pace?.(length, { signal });
    }
  };
  // All reads end before the caller closes the file.
  for (const result of await Promise.allSettled(Array.from({ length: BLOCKS_UNDER_WAY }, digestBlocks)))
    if (result.status === 'rejected') throw result.reason;
  if ((await file.stat()).size < size) throw new Error('its base image in _base has become shorter');
  return runs.sort((a, b) => a.first - b.first);
}

/** The holes that `digestFile` does not read. */
export function findLargeHoles(file: FileHandle, { signal }: Abortable): Promise<readonly FileHole[]> {
  return findHoles(file, { signal, minBytes: MIN_HOLE_BYTES });
}

/** The clusters that do not lie wholly in a hole, in blocks of at most `maxBytes`. */
function* blocksBetween(holes: readonly FileHole[], size: number, maxBytes: number): Generator<FileHole> {
  let at = 0;
  for (const hole of [...holes, { offset: size, length: 0 }]) {
    const end = Math.min(size, Math.ceil(hole.offset / CLUSTER_BYTES) * CLUSTER_BYTES);
    for (; at < end; at += maxBytes) yield { offset: at, length: Math.min(maxBytes, end - at) };
    at = Math.floor((hole.offset + hole.length) / CLUSTER_BYTES) * CLUSTER_BYTES;
  }
}

/** `DigestRanges` returns zeros for a cluster of zeros. */
function* withoutZeros({ first, digests }: DigestRun): Generator<DigestRun> {
  const { digestBytes } = limits;
  let from = 0;
  for (let at = 0; at <= digests.length; at += digestBytes) {
    if (at < digests.length && !isZero(digests.subarray(at, at + digestBytes))) continue;
    if (at > from) yield { first: first + from / digestBytes, digests: digests.subarray(from, at) };
    from = at + digestBytes;
  }
}
