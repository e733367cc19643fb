import { createHash } from 'node:crypto';
import { multiaddr } from '@multiformats/multiaddr';
import type { PeerId } from '@quarry/content';
import { peerOfPublicKey, publicKeyOfPeer } from './addresses.ts';
import { ticketBytes } from './join-tickets.ts';
import { SwarmError } from './swarm-error.ts';

/** Everything a new host needs to join a cluster. A token is secret because it contains the ticket. */
export interface JoinToken {
  /** Admits a host to the cluster until it expires or is revoked. */
  readonly ticket: Uint8Array;
  /** The seeder that issued the token. */
  readonly seeder: PeerId;
  /** The seeder's multiaddrs, each ending in /p2p/<peer ID>. */
  readonly addresses: readonly string[];
}

const TOKEN_PREFIX = 'qjoin1_';
const KEY_BYTES = 32;
const CHECKSUM_BYTES = 4;

/**
 * Encodes a token as about 100 characters of text: `qjoin1_`, followed by the base64url encoding of the length-prefixed
 * ticket, the seeder's public key, its length-prefixed addresses, and a checksum.
 */
export function encodeJoinToken({ ticket, seeder, addresses }: JoinToken): string {
  const parts = [
    sized(ticket),
    publicKeyOfPeer(seeder),
    ...addresses.map((address) => sized(multiaddr(address.replace(/\/p2p\/.*/, '')).bytes)),
  ];
  const body = Buffer.concat(parts);
  return TOKEN_PREFIX + Buffer.concat([body, checksum(body)]).toString('base64url');
}

/** Throws SWARM_BAD_IDENTITY if the text is not a complete token. The error message never contains the text. */
export function parseJoinToken(text: string): JoinToken {
  const token = text.trim();
  const bytes = Buffer.from(token.slice(TOKEN_PREFIX.length), 'base64url');
  const body = bytes.subarray(0, -CHECKSUM_BYTES);
  if (!token.startsWith(TOKEN_PREFIX) || !checksum(body).equals(bytes.subarray(-CHECKSUM_BYTES))) {
    const problem = token.startsWith(TOKEN_PREFIX)
      ? 'is incomplete or mistyped'
      : `does not start with ${TOKEN_PREFIX}`;
    throw new SwarmError(
      'SWARM_BAD_IDENTITY',
      `the join token ${problem}: run "quarry join --show" on the seeder and copy the entire token`,
    );
  }
  let at = 0;
  const take = (length: number): Uint8Array => body.subarray(at, (at += length));
  const takeSized = (): Uint8Array => take(take(1)[0] ?? 0);
  const ticket = Uint8Array.from(takeSized());
  if (ticket.length !== ticketBytes)
    throw new SwarmError(
      'SWARM_BAD_IDENTITY',
      'the join token is from a different version of Quarry. Run "quarry join --show" on the seeder to get a new one',
    );
  const seeder = peerOfPublicKey(take(KEY_BYTES));
  const addresses: string[] = [];
  while (at < body.length) addresses.push(`${multiaddr(takeSized()).toString()}/p2p/${seeder}`);
  return { ticket, seeder, addresses };
}

function sized(bytes: Uint8Array): Uint8Array {
  return Uint8Array.of(bytes.length, ...bytes);
}

function checksum(body: Uint8Array): Buffer {
  return createHash('sha256').update(body).digest().subarray(0, CHECKSUM_BYTES);
}
