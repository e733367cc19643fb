/** Sets of chunks that take 8 bytes per chunk, which is 128 MiB for 1 TiB of images. */
import { limits } from '@quarry/content';
import type { DigestedBatch } from '@quarry/image';
import { shortDigestAt, ZEROS } from '../short-digest.ts';

/**
 * Distinct keys in ascending order, one for each chunk that is not all zeros. A key consists of 46 bits of the chunk's
 * digest, followed by its length minus one. That is good enough for an estimate, but does not prove equality.
 */
export type ChunkKeys = BigUint64Array;

export const NO_CHUNKS: ChunkKeys = new BigUint64Array(0);

const LENGTH_BITS = BigInt(Math.log2(limits.maxChunkBytes));
const LENGTH_MASK = (1n << LENGTH_BITS) - 1n;

export function keysOf({ chunks, digests }: DigestedBatch): ChunkKeys {
  const keys = chunks.flatMap(({ length }, i) => {
    const digest = shortDigestAt(digests, i);
    return digest === ZEROS ? [] : [(BigInt(digest) << LENGTH_BITS) | BigInt(length - 1)];
  });
  return sortedDistinct(BigUint64Array.from(keys));
}

export function unionOf(sets: readonly ChunkKeys[]): ChunkKeys {
  const all = new BigUint64Array(sets.reduce((sum, { length }) => sum + length, 0));
  let at = 0;
  for (const keys of sets) {
    all.set(keys, at);
    at += keys.length;
  }
  return sortedDistinct(all);
}

/** Returns the chunks of `keys` that are in none of the `others`. */
export function without(keys: ChunkKeys, ...others: readonly ChunkKeys[]): ChunkKeys {
  return keys.filter((key) => !others.some((other) => includes(other, key)));
}

export function bytesOf(keys: ChunkKeys): number {
  return keys.reduce((sum, key) => sum + Number(key & LENGTH_MASK) + 1, 0);
}

function sortedDistinct(keys: BigUint64Array): ChunkKeys {
  return keys.sort().filter((key, i) => key !== keys[i - 1]);
}

function includes(keys: ChunkKeys, key: bigint): boolean {
  let low = 0;
  let high = keys.length;
  while (low < high) {
    const middle = (low + high) >>> 1;
    if ((keys[middle] as bigint) < key) low = middle + 1;
    else high = middle;
  }
  return keys[low] === key;
}
