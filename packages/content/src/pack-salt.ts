/**
 * The salt of a private pack. It makes the id unguessable, and it proves which other packs its author may read.
 *
 * A host fills a pack from other private packs on its disk only with such a proof. Otherwise any host could send a
 * descriptor with the digest of a guessed block, and watch whether the receiver still asks for that block.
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

/** The value from which a signer derives the salts of one image. The signature and the seed are never sent. */
export async function saltSeed(
  signer: Pick<Signer, 'sign'>,
  { dedupScope, ref }: { readonly dedupScope: DedupScope; readonly ref: ImageRef },
): Promise<Uint8Array> {
  return digestOf(await signer.sign(Buffer.concat([SEED_CONTEXT, Buffer.from(`${dedupScope}\0${ref}`)])));
}

/**
 * The salt of a pack with these digests. `sources` are the secrets of packs with some of the same chunks, best first;
 * 28 are used. Unused places look like proofs, so the salt does not show whether there are such packs.
 */
export function packSalt(seed: Uint8Array, digests: Uint8Array, sources: readonly Uint8Array[]): Uint8Array {
  const content = digestOf(digests);
  const filler = (index: number): Uint8Array => digestOf(Buffer.concat([seed, content, Uint8Array.of(index)]));
  const proofs = Array.from({ length: MAX_SOURCES }, (_, i) => proofOf(sources[i] ?? filler(i + 1), content));
  return Buffer.concat([filler(0), ...proofs]);
}

/** Whether two salts come from the same seed and the same digests. Their sources may differ. */
export function isSameOwnSalt(a: Uint8Array, b: Uint8Array): boolean {
  return digestEquals(a.subarray(0, limits.digestBytes), b.subarray(0, limits.digestBytes));
}

/** Returns a test of whether the author of a pack knew the secret of another pack. */
export function provenSources({ salt, digests }: PackDescriptor): (secret: Uint8Array) => boolean {
  if (!salt) return () => false;
  const content = digestOf(digests);
  const proofs = Buffer.from(salt.subarray(limits.digestBytes));
  return (secret) => proofs.includes(Buffer.from(proofOf(secret, content)));
}

/** The proof is bound to the digests, so a reader of the pack cannot use it for a pack of guesses. */
function proofOf(secret: Uint8Array, content: Uint8Array): Uint8Array {
  return digestOf(Buffer.concat([SOURCE_CONTEXT, secret, content])).subarray(0, PROOF_BYTES);
}
