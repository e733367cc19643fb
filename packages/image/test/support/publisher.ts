import { generateKeyPairSync, sign } from 'node:crypto';
import type { Signer } from '@quarry/content';

const SPKI_PREFIX_BYTES = 12;

/** Creates a node identity with a newly generated key. */
export function createPublisher(): Signer {
  const { publicKey, privateKey } = generateKeyPairSync('ed25519');
  const spki = publicKey.export({ format: 'der', type: 'spki' });
  return {
    publicKey: new Uint8Array(spki.subarray(SPKI_PREFIX_BYTES)),
    sign: async (bytes) => new Uint8Array(sign(null, bytes, privateKey)),
  };
}
