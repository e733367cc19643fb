/** The short digest of a chunk that has only zeros. */
export const ZEROS = 0;

const DIGEST_BYTES = 32;

/**
 * 53 bits of one of the digests from `Compute.digests`: more are no exact number. That is enough to count equal chunks,
 * but it does not prove that two are equal.
 */
export function shortDigestAt(digests: Uint8Array, index: number): number {
  const view = new DataView(digests.buffer, digests.byteOffset + index * DIGEST_BYTES);
  return (view.getUint32(0) >>> 11) * 2 ** 32 + view.getUint32(4);
}
