/**
 * Certificates, each of which admits one identity to a cluster. This module does not load libp2p, so worker threads can
 * import it.
 */
import { createHash } from 'node:crypto';
import { ByteReader, ByteWriter, ContentError, isSignedBy } from '@quarry/content';
import type { PeerId, Signer } from '@quarry/content';

export const roles = ['node', 'seeder'] as const;
export type Role = (typeof roles)[number];

/**
 * The host attributes that a seeder certifies when a host joins. `name` and `zone` are each limited to `MAX_NAME_BYTES`
 * of UTF-8.
 */
export interface CertifiedFacts {
  readonly role: Role;
  /** The hostname. */
  readonly name: string;
  /** Seeders use zones to choose the hosts for a pin, so a host must not be able to change its own zone. */
  readonly zone: string;
  /** True if a node obtained the certificate with a join token, false if the host signed it with the cluster key. */
  readonly isFromToken?: boolean | undefined;
}

/** A host's attributes, signed with the cluster key. Valid until an operator bans or removes the host. */
export interface Certificate extends CertifiedFacts {
  readonly peer: PeerId;
  /** The signed header, followed by the encoded attributes. */
  readonly encoded: Uint8Array;
}

/** The maximum hostname length on Linux. */
export const MAX_NAME_BYTES = 64;
export const MAX_CERTIFICATE_BYTES = 320;

const CONTEXT = Buffer.from('quarry certificate v1\0', 'latin1');
/** The header consists of the peer ID as text, the SHA-256 digest of the attributes, and a signature over both. */
const PEER_BYTES = 52;
const STATEMENT_BYTES = PEER_BYTES + 32;
const HEAD_BYTES = STATEMENT_BYTES + 64;
/** The first byte of the encoded attributes is either an index into `roles` or this value. */
const NODE_FROM_TOKEN = 2;

/** @throws TypeError if the name or zone is too long */
export async function signCertificate(fields: Omit<Certificate, 'encoded'>, clusterKey: Signer): Promise<Certificate> {
  const { peer, role, name, zone, isFromToken = false } = fields;
  if ([name, zone].some((text) => Buffer.byteLength(text) > MAX_NAME_BYTES))
    throw new TypeError(`the name and zone must each be at most ${MAX_NAME_BYTES} bytes`);
  const writer = new ByteWriter();
  writer.u8(isFromToken ? NODE_FROM_TOKEN : roles.indexOf(role));
  writer.text(name);
  writer.text(zone);
  const facts = writer.finish();
  const statement = Buffer.concat([Buffer.from(peer, 'latin1'), digestOf(facts)]);
  const signature = await clusterKey.sign(Buffer.concat([CONTEXT, statement]));
  return { peer, role, name, zone, isFromToken, encoded: Uint8Array.of(...statement, ...signature, ...facts) };
}

/**
 * Returns the certificate header, which proves cluster membership without revealing the host's attributes. Encoded as
 * base64url, it fits within OpenSSL's 256-character limit for a TLS client identity.
 */
export function headOfCertificate(encoded: Uint8Array): Uint8Array {
  return encoded.subarray(0, HEAD_BYTES);
}

/**
 * Verifies a certificate header and returns the peer it admits, or undefined if the cluster key did not sign it.
 * @param cluster the cluster's public key
 */
export function openCertificateHead(head: Uint8Array, cluster: Uint8Array): PeerId | undefined {
  const covered = Buffer.concat([CONTEXT, head.subarray(0, STATEMENT_BYTES)]);
  if (!isSignedBy(cluster, covered, head.subarray(STATEMENT_BYTES))) return undefined;
  return Buffer.from(head.subarray(0, PEER_BYTES)).toString('latin1') as PeerId;
}

/**
 * Verifies and decodes a certificate. Returns undefined unless it was issued by this cluster. The caller must check
 * that the remote peer owns the certified identity.
 */
export function openCertificate(encoded: Uint8Array, cluster: Uint8Array): Certificate | undefined {
  const peer = openCertificateHead(headOfCertificate(encoded), cluster);
  const facts = encoded.subarray(HEAD_BYTES);
  if (!peer || !digestOf(facts).equals(encoded.subarray(PEER_BYTES, STATEMENT_BYTES))) return undefined;
  try {
    const reader = new ByteReader(facts, 'certificate');
    const kind = reader.u8();
    const isFromToken = kind === NODE_FROM_TOKEN;
    const role = isFromToken ? 'node' : roles[kind];
    const name = reader.text();
    const zone = reader.text();
    reader.end();
    return role && { peer, role, name, zone, isFromToken, encoded: Uint8Array.from(encoded) };
  } catch (error) {
    if (error instanceof ContentError) return undefined;
    throw error;
  }
}

function digestOf(facts: Uint8Array): Buffer {
  return createHash('sha256').update(facts).digest();
}
