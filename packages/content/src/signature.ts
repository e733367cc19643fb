import { createPublicKey, verify } from 'node:crypto';

/** Signs with a node's identity. The private key stays inside the implementation. */
export interface Signer {
  /** Raw Ed25519 public key, 32 bytes. */
  readonly publicKey: Uint8Array;
  sign(bytes: Uint8Array): Promise<Uint8Array>;
  /** Signs records and tombstones in the place of this identity. A seeder has the cluster key here. */
  readonly authority?: Signer | undefined;
}

/** The key that signs the records and tombstones of a host. */
export function authorityOf(signer: Signer): Signer {
  return signer.authority ?? signer;
}

export const PUBLIC_KEY_BYTES = 32;
export const SIGNATURE_BYTES = 64;
/** The DER encoding of an Ed25519 SubjectPublicKeyInfo, up to the key itself (RFC 8410, section 4). */
const SPKI_PREFIX = Buffer.from('302a300506032b6570032100', 'hex');

/**
 * Whether the holder of this raw Ed25519 key (32 bytes) signed these bytes. Returns false if the key or the signature
 * has another length.
 */
export function isSignedBy(publicKey: Uint8Array, bytes: Uint8Array, signature: Uint8Array): boolean {
  if (publicKey.length !== PUBLIC_KEY_BYTES || signature.length !== SIGNATURE_BYTES) return false;
  const key = createPublicKey({ key: Buffer.concat([SPKI_PREFIX, publicKey]), format: 'der', type: 'spki' });
  return verify(null, bytes, key, signature);
}

/** @throws TypeError where a signer gave something else than Ed25519 */
export function checkKeyBytes(publicKey: Uint8Array, signature: Uint8Array): void {
  if (publicKey.length !== PUBLIC_KEY_BYTES || signature.length !== SIGNATURE_BYTES) {
    throw new TypeError(
      `an Ed25519 key has ${PUBLIC_KEY_BYTES} bytes and a signature ${SIGNATURE_BYTES}, not ${publicKey.length} and ${signature.length}`,
    );
  }
}
