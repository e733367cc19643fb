/** The secret of a private image grants access to its records and manifests on other hosts. See FORMAT.md. */
import { timingSafeEqual } from 'node:crypto';
import { ByteWriter } from './bytes.ts';
import { digestOf } from './digest.ts';
import { asImage } from './raw-image.ts';
import type { ImageRef } from './ids.ts';
import { writeImageHash } from './image-key.ts';
import type { ImageHash } from './image-key.ts';
import { authorityOf } from './signature.ts';
import type { Signer } from './signature.ts';

const SECRET = Buffer.from('quarry image secret v2\0', 'latin1');
const PROOF = Buffer.from('quarry image proof v1\0', 'latin1');

/**
 * Derives a private image's 32-byte secret from the signer's authority key, which for a seeder is the cluster key. All
 * seeders of a cluster therefore derive the same secret, and hosts without that private key cannot. An image and its
 * raw image share one secret.
 */
export async function deriveImageSecret(
  signer: Signer,
  image: { readonly ref: ImageRef; readonly imageBytes: number; readonly hash: ImageHash | undefined },
): Promise<Uint8Array> {
  const writer = new ByteWriter();
  writer.raw(SECRET);
  writer.text(asImage(image).ref);
  writer.varint(image.imageBytes);
  writeImageHash(writer, image.hash);
  // Ed25519 signatures are deterministic, so this one can serve as key material. It is never transmitted.
  return new Uint8Array(digestOf(await authorityOf(signer).sign(writer.finish())));
}

/**
 * Returns a 32-byte proof to `server` that `requester` knows the secret. The proof is valid only for this pair of
 * nodes, and does not reveal the secret.
 */
export function makeImageProof(secret: Uint8Array, requester: string, server: string): Uint8Array {
  const writer = new ByteWriter();
  writer.text(requester);
  writer.text(server);
  return digestOf(Buffer.concat([PROOF, secret, writer.finish()]));
}

/** Verifies a proof created by `makeImageProof`, using a constant-time comparison. */
export function isImageProof(proof: Uint8Array, secret: Uint8Array, requester: string, server: string): boolean {
  const expected = makeImageProof(secret, requester, server);
  return proof.length === expected.length && timingSafeEqual(proof, expected);
}
