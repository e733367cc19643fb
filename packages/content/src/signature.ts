import { createPublicKey, verify } from 'node:crypto';

/** Signs data with a node's identity key, without exposing the private key. */
export interface Signer {
  /** Raw Ed25519 public key, 32 bytes. */
  readonly publicKey: Uint8Array;
  sign(bytes: Uint8Array): Promise<Uint8Array>;
  /** If set, signs records and tombstones on behalf of this identity. On a seeder, this is the cluster key. */
  readonly authority?: Signer | undefined;
}

/** Returns the signer for a host's records and tombstones. */
export function authorityOf(signer: Signer): Signer {
  return signer.authority ?? signer;
}

export const PUBLIC_KEY_BYTES = 32;
export const SIGNATURE_BYTES = 64;
/** The DER prefix of an Ed25519 SubjectPublicKeyInfo, which precedes the raw key (RFC 8410, section 4). */
const SPKI_PREFIX = Buffer.from('302a300506032b6570032100', 'hex');

/**
 * Verifies an Ed25519 signature against a raw 32-byte public key. Returns false if the key or the signature has the
 * wrong length.
 */
export function isSignedBy(publicKey: Uint8Array, bytes: Uint8Array, signature: Uint8Array): boolean {
  if (publicKey.length !== PUBLIC_KEY_BYTES || signature.length !== SIGNATURE_BYTES) return false;
  const key = createPublicKey({ key: Buffer.concat([SPKI_PREFIX, publicKey]), format: 'der', type: 'spki' });
  return verify(null, bytes, key, signature);
}

/** @throws TypeError if a signer's key or signature does not have the length required for Ed25519 */
export function checkKeyBytes(publicKey: Uint8Array, signature: Uint8Array): void {
  if (publicKey.length !== PUBLIC_KEY_BYTES || signature.length !== SIGNATURE_BYTES) {
    throw new TypeError(
      `expected an Ed25519 key of ${PUBLIC_KEY_BYTES} bytes and a signature of ${SIGNATURE_BYTES} bytes, got ${publicKey.length} and ${signature.length}`,
    );
  }
}
