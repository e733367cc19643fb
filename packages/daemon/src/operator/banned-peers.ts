import type { Clock, Logger } from '@quarry/runtime';
import type { BannedPeer } from '../daemon.ts';
import { fits, listOf } from '../json.ts';
import { openStateFile } from '../state-file.ts';
import type { Warnings } from '../warnings.ts';

export type BannedPeers = Awaited<ReturnType<typeof loadBannedPeers>>;

/**
 * Peers that sent a wrong byte. They stay banned after a restart. The file is JSON, so that an operator can read it,
 * and can remove a peer while the daemon is stopped.
 * @throws DaemonError DAEMON_DIRECTORY_UNUSABLE
 */
export async function loadBannedPeers(
  path: string,
  deps: { readonly clock: Clock; readonly logger: Logger; readonly warnings: Warnings },
) {
  const file = await openStateFile<readonly BannedPeer[]>(path, {
    absent: [],
    isValid: (value) => fits<readonly BannedPeer[]>(value, listOf({ peer: 'string', reason: 'string' })),
    loss: 'no host is banned now. Quarry bans hosts that send wrong data again by itself. For the others, run "quarry ban" again',
    warnings: deps.warnings,
  });
  const all = [...file.value];
  let lastWrite: Promise<void> = Promise.resolve();
  const save = (): Promise<void> => (lastWrite = file.set([...all]));
  return {
    all: all as readonly BannedPeer[],
    add(peer: string, reason: string, host?: string): void {
      if (all.some((banned) => banned.peer === peer)) return;
      all.push({ peer, reason, host, sinceMs: Math.floor(deps.clock.wallMs()) });
      save().catch((error: unknown) => deps.logger.error('cannot save the list of banned hosts', { path, error }));
    },
    /** Resolves when the file is written, to whether the peer was banned. Rejects if the file cannot be written. */
    async remove(peer: string): Promise<boolean> {
      const at = all.findIndex((banned) => banned.peer === peer);
      if (at < 0) return false;
      all.splice(at, 1);
      await save();
      return true;
    },
    /** Rejects when what was added last could not be written. */
    saved: (): Promise<void> => lastWrite,
    /** Resolves when what was added is on disk, or could not be brought there. */
    settled: (): Promise<void> => lastWrite.catch(() => {}),
  };
}
