import { createHash, hkdfSync } from 'node:crypto';
import type { Signer } from '@quarry/content';
import type { Random } from '@quarry/runtime';
import { identityFromSeed, SEED_BYTES } from './identity.ts';
import { SwarmError } from './swarm-error.ts';
import { createSecretFile, readSecretFile } from './secret-file.ts';

/**
 * The Ed25519 key that signs certificates, images, deletions and settings. Only seeders need it. All hosts have its
 * public half.
 */
export interface ClusterKey extends Signer {
  /** Returns the key in its text form. It is a function, so that no log of this object contains the key. */
  reveal(): string;
}

const PREFIX = 'quarry-cluster-key-v1:';
/** An attacker can test guesses against the public half, so the key must be random, and never a password. */
const MIN_KEY_BYTES = 32;
const MAX_KEY_BYTES = 128;
/** 32 random bytes have fewer different values than this once in 10^15. Repeated letters and words always do. */
const MIN_DISTINCT_BYTES = 16;
const WHAT = 'the cluster key';
// A group may read the file, because services often receive secrets that way.
const RULES = { what: WHAT, forbiddenMode: 0o027, fix: 'run "chmod 640" on it' };

/**
 * Creates a key in its text form, `quarry-cluster-key-v1:<base64url of 32 bytes>`. `random` must be the system's,
 * except in tests.
 */
export function generateClusterKey(random: Random): string {
  return `${PREFIX}${Buffer.from(random.bytes(MIN_KEY_BYTES)).toString('base64url')}`;
}

/**
 * Throws SWARM_BAD_IDENTITY. The message never contains the key. `source`: where the text comes from, for the message.
 */
export function parseClusterKey(text: string, source: string = 'the cluster key given'): ClusterKey {
  const line = text.trim();
  const bad = (found: string): SwarmError =>
    new SwarmError(
      'SWARM_BAD_IDENTITY',
      `${source} ${found}. A cluster key is one line, ${PREFIX}<43 letters>. Copy it from a seeder, or from your backup`,
    );
  if (!line.startsWith(PREFIX)) throw bad(`does not begin with ${PREFIX}`);
  const encoded = line.slice(PREFIX.length);
  if (!/^[A-Za-z0-9_-]+$/.test(encoded)) throw bad('has characters that are not base64url');
  const key = Buffer.from(encoded, 'base64url');
  // If a letter was lost while copying, some bits are left over, and decoders ignore them.
  if (key.toString('base64url') !== encoded) throw bad('is incomplete');
  if (key.byteLength < MIN_KEY_BYTES) throw bad(`has ${key.byteLength} bytes, fewer than ${MIN_KEY_BYTES}`);
  if (key.byteLength > MAX_KEY_BYTES) throw bad(`has ${key.byteLength} bytes, more than ${MAX_KEY_BYTES}`);
  if (new Set(key).size < MIN_DISTINCT_BYTES) throw bad('is not random');
  const seed = new Uint8Array(hkdfSync('sha256', key, new Uint8Array(0), 'quarry v1 signing', SEED_BYTES));
  const identity = identityFromSeed(seed);
  return { publicKey: identity.publicKey, sign: (bytes) => identity.sign(bytes), reveal: () => line };
}

/** Eight hexadecimal digits that identify a cluster for operators. `cluster` is the public half of its key. */
export function fingerprintOf(cluster: Uint8Array): string {
  return createHash('sha256').update(cluster).digest('hex').slice(0, 8);
}

/** Undefined if there is no such file. Rejects with SWARM_BAD_IDENTITY. */
export async function loadClusterKey(path: string): Promise<ClusterKey | undefined> {
  const bytes = await readSecretFile(path, RULES);
  return bytes && parseClusterKey(Buffer.from(bytes).toString('utf8'), path);
}

/** Writes a key to a new file with mode 0600. Never replaces a file. */
export async function saveClusterKey(path: string, text: string): Promise<void> {
  parseClusterKey(text);
  if (await createSecretFile(path, Buffer.from(`${text.trim()}\n`), WHAT)) return;
  throw new SwarmError(
    'SWARM_BAD_IDENTITY',
    `${path} exists. A new cluster key starts a new cluster, which all hosts must join. For that, delete the file first`,
    {
      details: { path },
    },
  );
}
