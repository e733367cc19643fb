import { hkdfSync } from 'node:crypto';
import type { Random } from '@quarry/runtime';
import { SwarmError } from './swarm-error.ts';
import { createSecretFile, readSecretFile } from './secret-file.ts';

/**
 * The secret of a cluster. All its nodes have it, and without it no connection is possible (see cluster-noise.ts). Only
 * derived values are kept in memory, and none of them reveals the key.
 */
export interface ClusterKey {
  /** Part of every handshake. 32 bytes, secret. */
  readonly handshakeSecret: Uint8Array;
  /** Eight hexadecimal digits that identify the cluster for operators. They reveal nothing about the key. */
  readonly fingerprint: string;
}

const PREFIX = 'quarry-cluster-key-v1:';
/** An attacker can test guesses against a recorded handshake, so the key must be random, and never a password. */
const MIN_KEY_BYTES = 32;
const MAX_KEY_BYTES = 128;
/** 32 random bytes have fewer different values than this once in 10^15. Repeated letters and words always do. */
const MIN_DISTINCT_BYTES = 16;
const WHAT = 'the cluster key';
// A group may read the file, because services often receive secrets that way.
const RULES = { what: WHAT, forbiddenMode: 0o027, remedy: 'run "chmod 640" on it' };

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
      `${source} ${found}. A cluster key is one line, ${PREFIX}<43 letters>. Copy it from another host of the cluster`,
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
  return {
    handshakeSecret: derive(key, 'quarry v1 handshake', 32),
    fingerprint: Buffer.from(derive(key, 'quarry v1 fingerprint', 4)).toString('hex'),
  };
}

export async function loadClusterKey(path: string): Promise<ClusterKey> {
  return parseClusterKey(await readClusterKey(path), path);
}

/** Returns the key in its text form. Rejects like `loadClusterKey`. */
export async function readClusterKey(path: string): Promise<string> {
  const bytes = await readSecretFile(path, RULES);
  if (bytes === undefined) {
    throw new SwarmError(
      'SWARM_BAD_IDENTITY',
      `there is no cluster key at ${path}. Copy it from another host of the cluster, or create the first one with "quarry key"`,
      {
        details: { path },
      },
    );
  }
  const text = Buffer.from(bytes).toString('utf8').trim();
  parseClusterKey(text, path);
  return text;
}

/** Writes a key to a new file with mode 0600. Never replaces a file. */
export async function saveClusterKey(path: string, text: string): Promise<void> {
  parseClusterKey(text);
  if (await createSecretFile(path, Buffer.from(`${text.trim()}\n`), WHAT)) return;
  throw new SwarmError(
    'SWARM_BAD_IDENTITY',
    `${path} exists. To replace the cluster key, delete the file first, and copy the new key to all hosts`,
    {
      details: { path },
    },
  );
}

function derive(key: Uint8Array, purpose: string, byteLength: number): Uint8Array {
  return new Uint8Array(hkdfSync('sha256', key, new Uint8Array(0), purpose, byteLength));
}
