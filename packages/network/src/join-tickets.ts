import { createHmac, timingSafeEqual } from 'node:crypto';
import { rm } from 'node:fs/promises';
import { dirname } from 'node:path';
import { syncDirectory } from '@quarry/runtime';
import type { Clock, Random } from '@quarry/runtime';
import { roles, signCertificate } from './certificate.ts';
import type { Role } from './certificate.ts';
import type { ClusterKey } from './cluster-key.ts';
import type { JoinHandler } from './join-messages.ts';
import { createSecretFile, readSecretFile } from './secret-file.ts';

/** Issues and redeems tickets, the secret part of a join token. Only the issuing seeder can verify a ticket. */
export interface JoinTickets {
  /** `expiresMs` is a Unix timestamp in milliseconds. */
  issue(role: Role, expiresMs: number): Promise<Uint8Array>;
  /** Verifies a ticket. A joining node receives a certificate, and a joining seeder receives the cluster key. */
  readonly redeem: JoinHandler;
  /** Invalidates all tickets issued so far. */
  revoke(): Promise<void>;
}

export interface JoinTicketDeps {
  readonly clusterKey: ClusterKey;
  /**
   * The signatures of the cluster's bans. Any change invalidates all tickets, because a banned host may have a ticket.
   */
  readonly bans: () => readonly Uint8Array[];
  readonly clock: Clock;
  readonly random: Random;
}

const TIME_BYTES = 6;
/** A ticket starts with its terms: the role (one byte) and the expiry time. */
const TERMS_BYTES = 1 + TIME_BYTES;
const MAC_BYTES = 16;
export const ticketBytes: number = TERMS_BYTES + MAC_BYTES;

const RULES = { what: 'the join token key', forbiddenMode: 0o077, fix: 'run "quarry join --revoke"' };

/** Returns the role that this ticket grants. */
export function roleOfTicket(ticket: Uint8Array): Role {
  return roles[ticket[0] ?? 0] ?? 'node';
}

/**
 * Creates the ticket issuer. A ticket consists of a role, an expiry time and an HMAC keyed with the contents of
 * `keyFile`. The HMAC also covers the cluster's public key and the bans. The seeder therefore needs no list of tickets,
 * and all tickets become invalid if that file is lost or the cluster key changes.
 */
export function createJoinTickets({ clusterKey, bans, clock, random }: JoinTicketDeps, keyFile: string): JoinTickets {
  const cluster = clusterKey.publicKey;
  const ticketFor = (terms: Uint8Array, key: Uint8Array): Uint8Array => {
    const covered = Buffer.concat([terms, cluster, ...bans().toSorted((a, b) => Buffer.compare(a, b))]);
    return Buffer.concat([terms, createHmac('sha256', key).update(covered).digest()], ticketBytes);
  };
  const issue: JoinTickets['issue'] = async (role, expiresMs) => {
    const key = await readSecretFile(keyFile, RULES);
    if (!key) return await createSecretFile(keyFile, random.bytes(32), RULES.what).then(() => issue(role, expiresMs));
    const terms = Buffer.alloc(TERMS_BYTES, roles.indexOf(role));
    terms.writeUIntBE(Math.floor(expiresMs), 1, TIME_BYTES);
    return ticketFor(terms, key);
  };
  return {
    issue,
    async redeem({ ticket, peer, name, zone }) {
      const key = await readSecretFile(keyFile, RULES);
      const terms = Buffer.from(ticket.subarray(0, TERMS_BYTES));
      const isGenuine = key && ticket.length === ticketBytes && timingSafeEqual(ticket, ticketFor(terms, key));
      if (!isGenuine) return { verdict: 'revoked' };
      if (clock.wallMs() >= terms.readUIntBE(1, TIME_BYTES)) return { verdict: 'expired' };
      if (roleOfTicket(ticket) === 'seeder') return { verdict: 'accepted', cluster, clusterKey: clusterKey.reveal() };
      const { encoded } = await signCertificate({ peer, role: 'node', name, zone, isFromToken: true }, clusterKey);
      return { verdict: 'accepted', cluster, certificate: encoded };
    },
    async revoke() {
      await rm(keyFile, { force: true });
      await syncDirectory(dirname(keyFile));
    },
  };
}
