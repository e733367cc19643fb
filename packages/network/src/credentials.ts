import type { Signer } from '@quarry/content';
import { openCertificate, signCertificate } from './certificate.ts';
import type { Certificate, CertifiedFacts } from './certificate.ts';
import { identityFromSeed, SEED_BYTES, seedOf } from './identity.ts';
import type { Identity } from './identity.ts';
import { readSecretFile } from './secret-file.ts';
import { SwarmError } from './swarm-error.ts';

/** Everything a host needs to connect to the other hosts in its cluster. */
export interface Credentials {
  readonly identity: Identity;
  readonly certificate: Certificate;
  /** The cluster's public key: a raw 32-byte Ed25519 key. */
  readonly cluster: Uint8Array;
}

const PREFIX = 'quarry-host-key-v1:';
const PUBLIC_KEY_BYTES = 32;
const RULES = { what: 'the host key', forbiddenMode: 0o027, fix: 'run "chmod 600" on it' };

/** Issues credentials locally, on a host that has the cluster key, such as a seeder. */
export async function certify(identity: Identity, facts: CertifiedFacts, clusterKey: Signer): Promise<Credentials> {
  const certificate = await signCertificate({ ...facts, peer: identity.peerId }, clusterKey);
  return { identity, certificate, cluster: clusterKey.publicKey };
}

/** Encodes a node's credentials as the single line stored in its host key file. The result is secret. */
export function encodeHostKey({ identity, certificate, cluster }: Credentials): string {
  return `${PREFIX}${Buffer.concat([seedOf(identity), cluster, certificate.encoded]).toString('base64url')}\n`;
}

/**
 * Returns undefined if the file does not exist. Rejects with SWARM_BAD_IDENTITY if it cannot be used, and sets
 * `details.isDamaged` if its content is invalid.
 */
export async function loadHostKey(path: string): Promise<Credentials | undefined> {
  const content = await readSecretFile(path, RULES);
  if (content === undefined) return undefined;
  const line = Buffer.from(content).toString('latin1').trim();
  const bytes = Buffer.from(line.slice(PREFIX.length), 'base64url');
  const cluster = Uint8Array.from(bytes.subarray(SEED_BYTES, SEED_BYTES + PUBLIC_KEY_BYTES));
  const certificate = openCertificate(bytes.subarray(SEED_BYTES + PUBLIC_KEY_BYTES), cluster);
  if (line.startsWith(PREFIX) && certificate) {
    const identity = identityFromSeed(bytes.subarray(0, SEED_BYTES));
    if (identity.peerId === certificate.peer) return { identity, certificate, cluster };
  }
  throw new SwarmError(
    'SWARM_BAD_IDENTITY',
    `the host key in ${path} is corrupt. Run "quarry join --force" with a new token from a seeder`,
    { details: { path, isDamaged: true } },
  );
}
