import { createHmac, timingSafeEqual } from 'node:crypto';
import { rm } from 'node:fs/promises';
import { dirname } from 'node:path';
import { syncDirectory } from '@quarry/runtime';
import type { Clock, Random } from '@quarry/runtime';
import { readClusterKey } from './cluster-key.ts';
import { createSecretFile, readSecretFile } from './secret-file.ts';

/** The secret part of join tokens. Only the seeder that has issued a ticket can check it. */
export interface JoinTickets {
  /** `expiresMs`: Unix milliseconds. */
  issue(expiresMs: number): Promise<Uint8Array>;
  /** Resolves to the cluster key as text, or to `expired` or `revoked`. A forged ticket counts as revoked. */
  redeem(ticket: Uint8Array): Promise<string>;
  /** Ends all tickets that were issued so far. */
  revoke(): Promise<void>;
}

const TIME_BYTES = 6;
const MAC_BYTES = 16;
export const ticketBytes: number = TIME_BYTES + MAC_BYTES;

const RULES = { what: 'the key for join tokens', forbiddenMode: 0o077, remedy: 'run "quarry join --revoke"' };

/**
 * A ticket is the time of its end, and an HMAC of that time and the cluster key with the key in `keyFile`. So the
 * seeder keeps no list, and all tickets end if that file is lost or the cluster gets another key.
 */
export function createJoinTickets(
  { clock, random }: { readonly clock: Clock; readonly random: Random },
  { keyFile, clusterKeyFile }: { readonly keyFile: string; readonly clusterKeyFile: string },
): JoinTickets {
  const ticketFor = (time: Uint8Array, key: Uint8Array, clusterKey: string): Uint8Array =>
    Buffer.concat([time, createHmac('sha256', key).update(time).update(clusterKey).digest()], ticketBytes);
  const issue = async (expiresMs: number): Promise<Uint8Array> => {
    const key = await readSecretFile(keyFile, RULES);
    if (!key) return await createSecretFile(keyFile, random.bytes(32), RULES.what).then(() => issue(expiresMs));
    const time = Buffer.alloc(TIME_BYTES);
    time.writeUIntBE(Math.floor(expiresMs), 0, TIME_BYTES);
    return ticketFor(time, key, await readClusterKey(clusterKeyFile));
  };
  return {
    issue,
    async redeem(ticket) {
      const clusterKey = await readClusterKey(clusterKeyFile);
      const key = await readSecretFile(keyFile, RULES);
      const time = Buffer.from(ticket.subarray(0, TIME_BYTES));
      if (!key || ticket.length !== ticketBytes || !timingSafeEqual(ticket, ticketFor(time, key, clusterKey)))
        return 'revoked';
      return clock.wallMs() < time.readUIntBE(0, TIME_BYTES) ? clusterKey : 'expired';
    },
    async revoke() {
      await rm(keyFile, { force: true });
      await syncDirectory(dirname(keyFile));
    },
  };
}
