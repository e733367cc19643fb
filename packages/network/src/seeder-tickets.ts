import { readdir, rename, rm } from 'node:fs/promises';
import { join } from 'node:path';
import type { PeerId } from '@quarry/content';
import { errorCode, syncDirectory } from '@quarry/runtime';
import type { Clock } from '@quarry/runtime';
import type { JoinAnswer } from './join-messages.ts';
import { createSecretFile } from './secret-file.ts';

export interface SeederTicket {
  /** Identifies the ticket without revealing it. */
  readonly digest: Buffer;
  readonly expiresMs: number;
}

/** The list of issued seeder tickets, which makes each of them single-use. A ticket that is not listed is invalid. */
export interface SeederTickets {
  add(ticket: SeederTicket): Promise<void>;
  /**
   * Durably assigns the ticket to the first identity that presents it. That identity can present it again, because
   * `quarry join` tries several addresses and retries after a lost response. It exists only in that process's memory.
   */
  claim(ticket: SeederTicket, peer: PeerId): Promise<JoinAnswer['verdict']>;
}

/** Each ticket is an empty file, `EXPIRY-DIGEST`. A claim appends `.PEER`, and only one such rename can succeed. */
export function createSeederTickets(directory: string, clock: Clock): SeederTickets {
  const nameOf = ({ expiresMs, digest }: SeederTicket): string => `${expiresMs}-${digest.toString('hex')}`;
  const ignoreMissing = (error: unknown): undefined => {
    if (errorCode(error) !== 'ENOENT') throw error;
  };
  const list = async (): Promise<string[]> => (await readdir(directory).catch(ignoreMissing)) ?? [];
  return {
    async add(ticket) {
      const expired = (await list()).filter((name) => Number.parseInt(name, 10) <= clock.wallMs());
      for (const name of expired) await rm(join(directory, name), { force: true });
      await createSecretFile(join(directory, nameOf(ticket)), new Uint8Array(), 'the list of seeder tokens');
    },
    async claim(ticket, peer) {
      const unused = nameOf(ticket);
      const claimed = `${unused}.${peer}`;
      await rename(join(directory, unused), join(directory, claimed)).catch(ignoreMissing);
      const found = (await list()).filter((name) => name.startsWith(unused));
      if (!found.includes(claimed)) return found.length > 0 ? 'used' : 'revoked';
      await syncDirectory(directory);
      return 'accepted';
    },
  };
}
