import { timingSafeEqual } from 'node:crypto';
import { digestOf } from './digest.ts';
import { limits } from './limits.ts';
import { packIdFrom } from './ids.ts';
import type { PackId } from './ids.ts';

const CONTEXT = Buffer.from('quarry pack proof v1\0', 'latin1');
const MAX_NAME_BYTES = 255;

/**
 * The peer IDs of the requesting and the responding node, each a string of 1 to 255 bytes. Both have been authenticated
 * by the connection.
 */
export interface ProofPeers {
  readonly requester: string;
  readonly server: string;
}

/**
 * Returns a 32-byte proof to `server` that `requester` knows a secret, without revealing the secret. The proof is valid
 * only for this pair of nodes, so neither the server nor an eavesdropper can replay it to another node.
 */
export function makePackProof(secret: Uint8Array, { requester, server }: ProofPeers): Uint8Array {
  if (secret.length !== limits.digestBytes) {
    throw new TypeError(`a pack secret must be ${limits.digestBytes} bytes long, not ${secret.length}`);
  }
  return new Uint8Array(digestOf(Buffer.concat([CONTEXT, secret, lengthPrefixed(requester), lengthPrefixed(server)])));
}

/** Verifies a proof created by `makePackProof`, using a constant-time comparison. */
export function checkPackProof(proof: Uint8Array | undefined, secret: Uint8Array, peers: ProofPeers): boolean {
  const expected = makePackProof(secret, peers);
  return proof?.length === expected.length && timingSafeEqual(proof, expected);
}

function lengthPrefixed(peer: string): Uint8Array {
  const bytes = Buffer.from(peer);
  if (bytes.length < 1 || bytes.length > MAX_NAME_BYTES) {
    throw new TypeError(`a peer ID must be 1 to ${MAX_NAME_BYTES} bytes long, not ${bytes.length}`);
  }
  return Buffer.concat([Uint8Array.of(bytes.length), bytes]);
}

const LOCATOR_CONTEXT = Buffer.from('quarry pack locator v1\0', 'latin1');

/** Derives the public ID of a private pack from its secret. The ID does not reveal the secret. */
export function packLocator(secret: Uint8Array): PackId {
  if (secret.length !== limits.digestBytes) {
    throw new TypeError(`a pack secret must be ${limits.digestBytes} bytes long, not ${secret.length}`);
  }
  return packIdFrom(digestOf(Buffer.concat([LOCATOR_CONTEXT, secret])));
}
