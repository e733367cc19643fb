import { isZero } from './chunk-bytes.ts';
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
    // An all-zero digest means that none was computed. It must never match, even if a forged descriptor contains the
    // same value.
    return isZero(digest) || !digestEquals(digest, chunkDigest(descriptor, chunk));
  });
}
