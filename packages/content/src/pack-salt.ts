/**
 * The salt of a private pack makes the pack's ID unguessable. It also contains proofs that the pack's creator can read
 * certain other packs.
 *
 * A host copies chunks into the pack from another private pack on its disk only if the salt contains a proof for that
 * other pack. Otherwise, an attacker could send a descriptor with the digest of a guessed block, and learn that the
 * host already has the block when the host does not request it.
 */
import { digestEquals, digestOf } from './digest.ts';
import type { DedupScope, ImageRef } from './ids.ts';
import type { Signer } from './signature.ts';
import { limits } from './limits.ts';
import type { PackDescriptor } from './pack-descriptor.ts';

const SEED_CONTEXT = Buffer.from('quarry pack salt v2\0', 'latin1');
const SOURCE_CONTEXT = Buffer.from('quarry pack source v1\0', 'latin1');
const PROOF_BYTES = 8;
const MAX_SOURCES = (limits.saltBytes - limits.digestBytes) / PROOF_BYTES;

/**
 * Returns the seed from which a signer derives the pack salts of one image. Neither the seed nor the signature from
 * which it is derived is ever transmitted.
 */
export async function saltSeed(
  signer: Pick<Signer, 'sign'>,
  { dedupScope, ref }: { readonly dedupScope: DedupScope; readonly ref: ImageRef },
): Promise<Uint8Array> {
  return digestOf(await signer.sign(Buffer.concat([SEED_CONTEXT, Buffer.from(`${dedupScope}\0${ref}`)])));
}

/**
 * Computes the salt for a pack with the given digests. `sources` lists the secrets of packs that contain some of the
 * same chunks, in order of preference. At most 28 are used. Unused slots are filled with values that look like proofs,
 * so the salt does not reveal whether such packs exist.
 */
export function packSalt(seed: Uint8Array, digests: Uint8Array, sources: readonly Uint8Array[]): Uint8Array {
  const content = digestOf(digests);
  const filler = (index: number): Uint8Array => digestOf(Buffer.concat([seed, content, Uint8Array.of(index)]));
  const proofs = Array.from({ length: MAX_SOURCES }, (_, i) => proofOf(sources[i] ?? filler(i + 1), content));
  return Buffer.concat([filler(0), ...proofs]);
}

/** Whether two salts were derived from the same seed and digests, regardless of their source proofs. */
export function isSameOwnSalt(a: Uint8Array, b: Uint8Array): boolean {
  return digestEquals(a.subarray(0, limits.digestBytes), b.subarray(0, limits.digestBytes));
}

/** Returns a predicate that tests whether this pack's creator knew a given secret of another pack. */
export function provenSources({ salt, digests }: PackDescriptor): (secret: Uint8Array) => boolean {
  if (!salt) return () => false;
  const content = digestOf(digests);
  const proofs = Buffer.from(salt.subarray(limits.digestBytes));
  return (secret) => proofs.includes(Buffer.from(proofOf(secret, content)));
}

/**
 * Computes a proof of knowing `secret`. The proof is bound to the pack's digests, so that an attacker cannot reuse it
 * in a pack of guessed chunks.
 */
function proofOf(secret: Uint8Array, content: Uint8Array): Uint8Array {
  return digestOf(Buffer.concat([SOURCE_CONTEXT, secret, content])).subarray(0, PROOF_BYTES);
}
