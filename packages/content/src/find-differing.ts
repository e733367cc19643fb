import { isZero } from './chunk-bytes.ts';
import { digestEquals } from './digest.ts';
import { limits } from './limits.ts';
import { chunkDigest, type PackDescriptor } from './pack-descriptor.ts';

/** The chunks whose digest in `digests` is not that of the descriptor. `digests` has 32 bytes for each of `chunks`. */
export function findDiffering(descriptor: PackDescriptor, chunks: readonly number[], digests: Uint8Array): number[] {
  return chunks.filter((chunk, i) => {
    const digest = digests.subarray(i * limits.digestBytes, (i + 1) * limits.digestBytes);
    // Zeros stand for bytes without a digest. A false descriptor could contain them.
    return isZero(digest) || !digestEquals(digest, chunkDigest(descriptor, chunk));
  });
}
