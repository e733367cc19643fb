/** A certificate admits one identity to a cluster. This file does not load libp2p, so threads can import it. */
import { createHash } from 'node:crypto';
import { ByteReader, ByteWriter, ContentError, isSignedBy } from '@quarry/content';
import type { PeerId, Signer } from '@quarry/content';

export const roles = ['node', 'seeder'] as const;
export type Role = (typeof roles)[number];

/** What a seeder knows about a host when it joins. Both texts have at most `MAX_NAME_BYTES` of UTF-8. */
export interface CertifiedFacts {
  readonly role: Role;
  /** The host name. */
  readonly name: string;
  /** Seeders choose the hosts of a pin by their zones, so a host must not change its zone by itself. */
  readonly zone: string;
  /** Whether a node got the certificate for a join token. Otherwise the host has signed it with the cluster key. */
  readonly isFromToken?: boolean | undefined;
}

/** What the cluster key states about a host. It holds until an operator bans or removes the host. */
export interface Certificate extends CertifiedFacts {
  readonly peer: PeerId;
  /** The signed head, and then the facts. */
  readonly encoded: Uint8Array;
}

/** The limit of Linux for a host name. */
export const MAX_NAME_BYTES = 64;
export const MAX_CERTIFICATE_BYTES = 320;

const CONTEXT = Buffer.from('quarry certificate v1\0', 'latin1');
/** The head is the peer id as text, the SHA-256 of the facts, and the signature of both. */
const PEER_BYTES = 52;
const STATEMENT_BYTES = PEER_BYTES + 32;
const HEAD_BYTES = STATEMENT_BYTES + 64;
/** The first byte of the facts is an index of `roles`, or this number. */
const NODE_FROM_TOKEN = 2;

/** @throws TypeError if a text is too long */
export async function signCertificate(fields: Omit<Certificate, 'encoded'>, clusterKey: Signer): Promise<Certificate> {
  const { peer, role, name, zone, isFromToken = false } = fields;
  if ([name, zone].some((text) => Buffer.byteLength(text) > MAX_NAME_BYTES))
    throw new TypeError(`a name and a zone have at most ${MAX_NAME_BYTES} bytes`);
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
 * The part of a certificate that proves that a peer belongs to the cluster. It does not show the facts. As base64url it
 * fits into the 256 characters that OpenSSL allows for the identity of a TLS client.
 */
export function headOfCertificate(encoded: Uint8Array): Uint8Array {
  return encoded.subarray(0, HEAD_BYTES);
}

/**
 * Returns the peer that the head admits, or undefined unless the cluster key has signed it.
 * @param cluster the public half of the cluster key
 */
export function openCertificateHead(head: Uint8Array, cluster: Uint8Array): PeerId | undefined {
  const covered = Buffer.concat([CONTEXT, head.subarray(0, STATEMENT_BYTES)]);
  if (!isSignedBy(cluster, covered, head.subarray(STATEMENT_BYTES))) return undefined;
  return Buffer.from(head.subarray(0, PEER_BYTES)).toString('latin1') as PeerId;
}

/** Undefined unless the bytes are a certificate of this cluster. The caller checks that the peer has the identity. */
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
