import type { FileHandle } from 'node:fs/promises';
import { isZero, limits } from '@quarry/content';
import type { Compute } from '@quarry/image';
import { CLUSTER_BYTES } from '@quarry/qcow2';
import { findHoles, type Abortable, type FileHole } from '@quarry/runtime';
import type { DigestRun, DiskDigests } from './compare-disks.ts';

/** Smaller holes are read. */
const MIN_HOLE_BYTES = 2 ** 20;
/** Blocks that are read or hashed at the same time. */
const BLOCKS_UNDER_WAY = 4;

/** Reads a raw disk, and returns the digests of its clusters. @throws the system's errors; the signal's reason */
export async function digestFile(
  compute: Pick<Compute, 'blocks' | 'digests'>,
  file: FileHandle,
  { signal, onPosition }: Abortable & { readonly onPosition?: (offset: number) => void },
): Promise<DiskDigests> {
  const { size } = await file.stat();
  const pool = compute.blocks.openPool();
  const blocks = blocksBetween(await findHoles(file, { signal, minBytes: MIN_HOLE_BYTES }), size, pool.bufferBytes);
  const runs: DigestRun[] = [];
  const digestBlocks = async (): Promise<void> => {
    const buffer = pool.take();
    try {
      for (const { offset, length } of blocks) {
        signal.throwIfAborted();
        onPosition?.(offset);
        const block = await readFully(file, buffer.subarray(0, length), offset);
        const clusters = Array.from({ length: Math.ceil(length / CLUSTER_BYTES) }, (_, i) =>
          block.subarray(i * CLUSTER_BYTES, (i + 1) * CLUSTER_BYTES),
        );
        runs.push(...withoutZeros({ first: offset / CLUSTER_BYTES, digests: await compute.digests(clusters) }));
      }
    } finally {
      pool.give(buffer);
    }
  };
  // All reads end before the caller closes the file.
  for (const result of await Promise.allSettled(Array.from({ length: BLOCKS_UNDER_WAY }, digestBlocks)))
    if (result.status === 'rejected') throw result.reason;
  return runs.sort((a, b) => a.first - b.first);
}

/** Fills `bytes`, and returns them. */
async function readFully(file: FileHandle, bytes: Uint8Array, offset: number): Promise<Uint8Array> {
  for (let filled = 0; filled < bytes.length; ) {
    const { bytesRead } = await file.read(bytes, filled, bytes.length - filled, offset + filled);
    if (bytesRead === 0) throw new Error('its original image in _base has become shorter');
    filled += bytesRead;
  }
  return bytes;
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

/** `Compute.digests` returns zeros for a cluster of zeros. */
function* withoutZeros({ first, digests }: DigestRun): Generator<DigestRun> {
  const { digestBytes } = limits;
  let from = 0;
  for (let at = 0; at <= digests.length; at += digestBytes) {
    if (at < digests.length && !isZero(digests.subarray(at, at + digestBytes))) continue;
    if (at > from) yield { first: first + from / digestBytes, digests: digests.subarray(from, at) };
    from = at + digestBytes;
  }
}
