import { createHash, hkdfSync } from 'node:crypto';
import type { Signer } from '@quarry/content';
import type { Random } from '@quarry/runtime';
import { identityFromSeed, SEED_BYTES } from './identity.ts';
import { SwarmError } from './swarm-error.ts';
import { createSecretFile, readSecretText } from './secret-file.ts';

/**
 * The Ed25519 key that signs certificates, images, deletions and settings. Only seeders need the private key, but every
 * host has the public key.
 */
export interface ClusterKey extends Signer {
  /** Returns the key in text form. This is a method so that logging the object cannot leak the key. */
  reveal(): string;
}

const PREFIX = 'quarry-cluster-key-v1:';
/** An attacker can test guesses against the public key, so the key must be random and never a password. */
const MIN_KEY_BYTES = 32;
const MAX_KEY_BYTES = 128;
/**
 * Rejects keys that are not random. Repeated letters or words have fewer distinct byte values than this, whereas 32
 * random bytes do so with a probability of only 1 in 10^15.
 */
const MIN_DISTINCT_BYTES = 16;
const WHAT = 'the cluster key';
// Group read access is allowed, because secrets are often provided to services that way.
const RULES = { what: WHAT, forbiddenMode: 0o027, fix: 'run "chmod 640" on it' };

/**
 * Generates a key in text form: `quarry-cluster-key-v1:<base64url of 32 bytes>`. Outside of tests, `random` must be the
 * system's random source.
 */
export function generateClusterKey(random: Random): string {
  return `${PREFIX}${Buffer.from(random.bytes(MIN_KEY_BYTES)).toString('base64url')}`;
}

/**
 * Parses a cluster key in text form. `source` describes where the text came from, for error messages.
 * @throws SwarmError SWARM_BAD_IDENTITY, whose message never contains the key
 */
export function parseClusterKey(text: string, source: string = 'the specified cluster key'): ClusterKey {
  const line = text.trim();
  const bad = (found: string): SwarmError =>
    new SwarmError(
      'SWARM_BAD_IDENTITY',
      `${source} ${found}. A cluster key is a single line, ${PREFIX}<43 characters>. Copy it from a seeder or from your backup`,
    );
  if (!line.startsWith(PREFIX)) throw bad(`does not start with ${PREFIX}`);
  const encoded = line.slice(PREFIX.length);
  if (!/^[A-Za-z0-9_-]+$/.test(encoded)) throw bad('contains characters that are not valid base64url');
  const key = Buffer.from(encoded, 'base64url');
  // Detect a character lost in copy and paste. The loss leaves trailing bits, which decoders silently ignore.
  if (key.toString('base64url') !== encoded) throw bad('is incomplete');
  if (key.byteLength < MIN_KEY_BYTES) throw bad(`is too short (${key.byteLength} bytes, minimum ${MIN_KEY_BYTES})`);
  if (key.byteLength > MAX_KEY_BYTES) throw bad(`is too long (${key.byteLength} bytes, maximum ${MAX_KEY_BYTES})`);
  if (new Set(key).size < MIN_DISTINCT_BYTES) throw bad('is not random');
  const seed = new Uint8Array(hkdfSync('sha256', key, new Uint8Array(0), 'quarry v1 signing', SEED_BYTES));
  const identity = identityFromSeed(seed);
  return { publicKey: identity.publicKey, sign: (bytes) => identity.sign(bytes), reveal: () => line };
}

/** Returns eight hex digits that identify a cluster to operators. `cluster` is the cluster's public key. */
export function fingerprintOf(cluster: Uint8Array): string {
  return createHash('sha256').update(cluster).digest('hex').slice(0, 8);
}

/** Returns undefined if the file does not exist. Rejects with SWARM_BAD_IDENTITY if it cannot be used. */
export async function loadClusterKey(path: string): Promise<ClusterKey | undefined> {
  const text = await readSecretText(path, RULES);
  return text === undefined ? undefined : parseClusterKey(text, path);
}

/** Writes a key to a new file with mode 0600. Never overwrites an existing file. */
export async function saveClusterKey(path: string, text: string): Promise<void> {
  parseClusterKey(text);
  if (await createSecretFile(path, Buffer.from(`${text.trim()}\n`), WHAT)) return;
  throw new SwarmError(
    'SWARM_BAD_IDENTITY',
    `${path} already exists. A new cluster key creates a new cluster, which every host must join. To do that, delete the file first`,
    {
      details: { path },
    },
  );
}
