import { isZero } from './chunk-bytes.ts';
import { UNREADABLE_DIGEST } from './digest-ranges.ts';
import { digestEquals } from './digest.ts';
import { limits } from './limits.ts';
import { chunkDigest, type PackDescriptor } from './pack-descriptor.ts';

/**
 * Returns the chunks whose digest in `digests` does not match the descriptor. `digests` contains 32 bytes for each
 * entry of `chunks`.
 */
export function findDiffering(descriptor: PackDescriptor, chunks: readonly number[], digests: Uint8Array): number[] {
  return chunks.filter((chunk, i) => {
    const digest = digests.subarray(i * limits.digestBytes, (i + 1) * limits.digestBytes);
    // These two values mean that no digest was computed. They must never match, even in a forged descriptor.
    if (isZero(digest) || digestEquals(digest, UNREADABLE_DIGEST)) return true;
    return !digestEquals(digest, chunkDigest(descriptor, chunk));
  });
}
