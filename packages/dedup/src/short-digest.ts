/** The short digest of an all-zero chunk. */
export const ZEROS = 0;

const DIGEST_BYTES = 32;

/**
 * Returns 53 bits of digest number `index` in the output of `Compute.digests`. A JavaScript number cannot represent
 * more bits exactly. The result is good enough for counting duplicates, but does not prove that two chunks are
 * identical.
 */
export function shortDigestAt(digests: Uint8Array, index: number): number {
  const view = new DataView(digests.buffer, digests.byteOffset + index * DIGEST_BYTES);
  return (view.getUint32(0) >>> 11) * 2 ** 32 + view.getUint32(4);
}
