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

/** The secret part of join tokens. Only the seeder that has issued a ticket can check it. */
export interface JoinTickets {
  /** `expiresMs`: Unix milliseconds. */
  issue(role: Role, expiresMs: number): Promise<Uint8Array>;
  /** A new node gets a certificate, and a new seeder gets the cluster key. */
  readonly redeem: JoinHandler;
  /** Ends all tickets that were issued so far. */
  revoke(): Promise<void>;
}

export interface JoinTicketDeps {
  readonly clusterKey: ClusterKey;
  /** The signatures of the cluster's bans. A ticket ends when they change, because the banned host may have it. */
  readonly bans: () => readonly Uint8Array[];
  readonly clock: Clock;
  readonly random: Random;
}

const TIME_BYTES = 6;
/** The role, and the time at which the ticket ends. */
const TERMS_BYTES = 1 + TIME_BYTES;
const MAC_BYTES = 16;
export const ticketBytes: number = TERMS_BYTES + MAC_BYTES;

const RULES = { what: 'the key for join tokens', forbiddenMode: 0o077, fix: 'run "quarry join --revoke"' };

/** The role that a host gets for this ticket. */
export function roleOfTicket(ticket: Uint8Array): Role {
  return roles[ticket[0] ?? 0] ?? 'node';
}

/**
 * A ticket is its terms, and an HMAC of them, the cluster and its bans with the key in `keyFile`. So the seeder keeps
 * no list, and all tickets end if that file is lost or the cluster gets another key.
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
