/** This host's persisted copy of the signed host list. `SettingsClient` verifies it and syncs it with other hosts. */
import { join } from 'node:path';
import type { Clock, Lifecycle, Logger } from '@quarry/runtime';
import { createHostTable } from '../cluster/host-table.ts';
import type { HostTable } from '../cluster/host-table.ts';
import type { Warnings } from '../common/warnings.ts';
import { openSignedFile } from './signed-file.ts';

export interface HostFile extends HostTable {
  /** Resolves once all changes so far are on disk. Rejects with DAEMON_DIRECTORY_UNUSABLE. */
  save(): Promise<void>;
}

interface HostFileDeps {
  /** The cluster's public key. */
  readonly cluster: Uint8Array;
  readonly clock: Clock;
  readonly logger: Logger;
  readonly warnings: Warnings;
}

/** Writes are batched, because a new host receives hundreds of entries in a burst. */
const SAVE_AFTER_MS = 500;

/** Opens the persisted host list. Changes take effect in memory immediately, even if the disk is full. */
export async function openHostFile(directory: string, deps: HostFileDeps, lifecycle: Lifecycle): Promise<HostFile> {
  const { cluster, clock, logger, warnings } = deps;
  const loss = 'the other hosts will resend the host list';
  const file = await openSignedFile(join(directory, 'hosts.json'), { cluster, loss, warnings });
  const table = createHostTable();
  for (const setting of file.saved) table.keep(setting);
  let cancelSave: (() => void) | undefined;
  let saving = Promise.resolve();
  const save = (): Promise<void> => {
    cancelSave?.();
    cancelSave = undefined;
    const writing = file.write(table.settings);
    saving = writing.catch((error: unknown) => logger.warn('cannot save the host list', { error }));
    return writing;
  };
  lifecycle.onClose('the host list', async () => {
    if (cancelSave) void save();
    await saving;
  });
  return {
    ...table,
    save,
    keep(setting) {
      table.keep(setting);
      cancelSave ??= clock.after(SAVE_AFTER_MS, () => void save());
    },
  };
}
