/** The secret of a private image opens its records and manifests at other hosts. See FORMAT.md. */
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
 * 32 bytes that look random to all who lack the key of the signer's authority. So all seeders of a cluster derive the
 * same secret, and no other host can. An image and its raw image have one secret.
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
  // Ed25519 signs deterministically. This signature is never sent.
  return new Uint8Array(digestOf(await authorityOf(signer).sign(writer.finish())));
}

/**
 * Proves to `server` that `requester` knows the secret: 32 bytes, valid for these two nodes only. The proof does not
 * reveal the secret.
 */
export function makeImageProof(secret: Uint8Array, requester: string, server: string): Uint8Array {
  const writer = new ByteWriter();
  writer.text(requester);
  writer.text(server);
  return digestOf(Buffer.concat([PROOF, secret, writer.finish()]));
}

/** Compares in constant time. */
export function isImageProof(proof: Uint8Array, secret: Uint8Array, requester: string, server: string): boolean {
  const expected = makeImageProof(secret, requester, server);
  return proof.length === expected.length && timingSafeEqual(proof, expected);
}
