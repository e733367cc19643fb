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
import { createSeederTickets } from './seeder-tickets.ts';

/** Issues and redeems tickets, the secret part of a join token. Only the issuing seeder can verify a ticket. */
export interface JoinTickets {
  /** `expiresMs` is a Unix timestamp in milliseconds. */
  issue(role: Role, expiresMs: number): Promise<Uint8Array>;
  /** Verifies a ticket. A node ticket yields any number of certificates, and a seeder ticket the cluster key, once. */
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
 * Creates the ticket issuer. A node ticket consists of its terms and their HMAC, so the seeder needs no list of them. A
 * seeder ticket has random bytes instead, and its HMAC is listed in the directory `keyFile.tickets`.
 *
 * The HMAC is keyed with the contents of `keyFile`, and also covers the cluster's public key and the bans. All tickets
 * therefore become invalid if that file is lost or the cluster key changes.
 */
export function createJoinTickets({ clusterKey, bans, clock, random }: JoinTicketDeps, keyFile: string): JoinTickets {
  const cluster = clusterKey.publicKey;
  const seederTickets = createSeederTickets(`${keyFile}.tickets`, clock);
  const macOf = (bytes: Uint8Array, key: Uint8Array): Buffer => {
    const covered = Buffer.concat([bytes, cluster, ...bans().toSorted((a, b) => Buffer.compare(a, b))]);
    return createHmac('sha256', key).update(covered).digest().subarray(0, MAC_BYTES);
  };
  const issue: JoinTickets['issue'] = async (role, expiresMs) => {
    const key = await readSecretFile(keyFile, RULES);
    if (!key) return await createSecretFile(keyFile, random.bytes(32), RULES.what).then(() => issue(role, expiresMs));
    const terms = Buffer.alloc(TERMS_BYTES, roles.indexOf(role));
    terms.writeUIntBE(Math.floor(expiresMs), 1, TIME_BYTES);
    if (role === 'node') return Buffer.concat([terms, macOf(terms, key)]);
    const ticket = Buffer.concat([terms, random.bytes(MAC_BYTES)]);
    await seederTickets.add({ digest: macOf(ticket, key), expiresMs: Math.floor(expiresMs) });
    return ticket;
  };
  return {
    issue,
    async redeem({ ticket, peer, name, zone }) {
      const key = await readSecretFile(keyFile, RULES);
      if (!key || ticket.length !== ticketBytes) return { verdict: 'revoked' };
      const terms = Buffer.from(ticket.subarray(0, TERMS_BYTES));
      const expiresMs = terms.readUIntBE(1, TIME_BYTES);
      const isExpired = clock.wallMs() >= expiresMs;
      if (roleOfTicket(ticket) === 'seeder') {
        const listed = { digest: macOf(ticket, key), expiresMs };
        const verdict = isExpired ? 'expired' : await seederTickets.claim(listed, peer);
        return verdict === 'accepted' ? { verdict, cluster, clusterKey: clusterKey.reveal() } : { verdict };
      }
      if (!timingSafeEqual(ticket.subarray(TERMS_BYTES), macOf(terms, key))) return { verdict: 'revoked' };
      if (isExpired) return { verdict: 'expired' };
      const { encoded } = await signCertificate({ peer, role: 'node', name, zone, isFromToken: true }, clusterKey);
      return { verdict: 'accepted', cluster, certificate: encoded };
    },
    async revoke() {
      await rm(keyFile, { force: true });
      await syncDirectory(dirname(keyFile));
    },
  };
}
