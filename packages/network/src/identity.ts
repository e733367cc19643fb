import { createPrivateKey, sign } from 'node:crypto';
import { privateKeyFromProtobuf, privateKeyFromRaw, privateKeyToProtobuf } from '@libp2p/crypto/keys';
import type { Ed25519PrivateKey } from '@libp2p/interface';
import { peerIdFromPrivateKey } from '@libp2p/peer-id';
import type { PeerId, Signer } from '@quarry/content';
import type { Random } from '@quarry/runtime';
import { SwarmError } from './swarm-error.ts';
import { peerIdOf } from './addresses.ts';
import { createSecretFile, readSecretFile } from './secret-file.ts';

/** A node's Ed25519 key pair. The public key determines `peerId` and verifies the node's signatures. */
export interface Identity extends Signer {
  readonly peerId: PeerId;
  readonly privateKey: Ed25519PrivateKey;
}

export const SEED_BYTES = 32;
/** The prefix that precedes the seed in the PKCS #8 encoding of an Ed25519 key (RFC 8410). */
const PKCS8_HEAD = Buffer.from('302e020100300506032b657004220420', 'hex');
const WHAT = 'the host identity';
const RULES = {
  what: WHAT,
  forbiddenMode: 0o077,
  fix: 'run "chmod 600" on it, and replace it if another user may have read it',
};

/** Creates an identity in memory. Outside of tests, `random` must be the system's random source. */
export function createIdentity(random: Random): Promise<Identity> {
  return Promise.resolve(identityFromSeed(random.bytes(SEED_BYTES)));
}

/** Returns the secret seed from which `identityFromSeed` recreates this identity. */
export function seedOf({ privateKey }: Identity): Uint8Array {
  return privateKey.raw.subarray(0, SEED_BYTES);
}

export function identityFromSeed(seed: Uint8Array): Identity {
  // Derive the public key with node:crypto, because libp2p's JavaScript implementation takes 60 ms.
  const key = createPrivateKey({ key: Buffer.concat([PKCS8_HEAD, seed]), format: 'der', type: 'pkcs8' });
  const publicKey = Buffer.from(key.export({ format: 'jwk' }).x ?? '', 'base64url');
  const privateKey = privateKeyFromRaw(Uint8Array.of(...seed, ...publicKey)) as Ed25519PrivateKey;
  return {
    peerId: peerIdOf(peerIdFromPrivateKey(privateKey)),
    privateKey,
    publicKey: privateKey.publicKey.raw,
    // libp2p would import the key again for every signature, which takes as long as signing.
    sign: async (bytes) => sign(undefined, bytes, key),
  };
}

/**
 * Loads the identity from a file, or creates the file with mode 0600. Two processes that start concurrently get the
 * same identity. The file contains the private key in libp2p's protobuf encoding. Rejects with SWARM_BAD_IDENTITY.
 */
export async function loadIdentity(path: string, random: Random): Promise<Identity> {
  const existing = await readSecretFile(path, RULES);
  if (existing !== undefined) return decodeIdentity(path, existing);
  const created = await createIdentity(random);
  if (await saveIdentity(path, created)) return created;
  const first = await readSecretFile(path, RULES);
  if (first === undefined) throw badIdentity(path, 'the file was deleted while Quarry was reading it', undefined);
  return decodeIdentity(path, first);
}

/**
 * Creates the file that `loadIdentity` reads. Resolves to false if it already exists. Rejects with SWARM_BAD_IDENTITY.
 */
export function saveIdentity(path: string, { privateKey }: Identity): Promise<boolean> {
  return createSecretFile(path, privateKeyToProtobuf(privateKey), WHAT);
}

function decodeIdentity(path: string, bytes: Uint8Array): Identity {
  let privateKey: ReturnType<typeof privateKeyFromProtobuf>;
  try {
    privateKey = privateKeyFromProtobuf(bytes);
  } catch (cause) {
    throw badIdentity(path, `the file contains ${bytes.byteLength} bytes that are not a private key`, cause);
  }
  if (privateKey.type !== 'Ed25519')
    throw badIdentity(path, `the key type is ${privateKey.type}, not Ed25519`, undefined);
  // The file stores both the private and the public key. If either is corrupt, other nodes would reject this host's
  // signatures.
  const identity = identityFromSeed(privateKey.raw.subarray(0, SEED_BYTES));
  if (!identity.privateKey.equals(privateKey)) throw badIdentity(path, 'the key is corrupt', undefined);
  return identity;
}

function badIdentity(path: string, found: string, cause: unknown): SwarmError {
  return new SwarmError(
    'SWARM_BAD_IDENTITY',
    `cannot load ${WHAT} from ${path}: ${found}. Restore the file from a backup, or delete it to generate a new identity`,
    { details: { path, isDamaged: true }, cause },
  );
}
