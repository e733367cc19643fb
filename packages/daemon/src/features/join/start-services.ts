import { execFile } from 'node:child_process';
import { existsSync } from 'node:fs';
import { promisify } from 'node:util';
import { createWriterClient } from '@quarry/nova/host';
import { CliError } from '../../cli/cli-error.ts';
import type { Session } from '../../cli/feature-cli.ts';

const run = promisify(execFile);
export const NODE_SERVICE = 'quarry-node';

/** Whether systemd is running, the node's unit is installed, and the current user is allowed to start it. */
export async function hasService(): Promise<boolean> {
  if (!existsSync('/run/systemd/system') || process.getuid?.() !== 0) return false;
  // `systemctl cat` fails if the unit does not exist.
  return await run('systemctl', ['cat', NODE_SERVICE]).then(
    () => true,
    () => false,
  );
}

/** Enables and starts the service. Resolves when the daemon is ready. */
export async function startService({ isRestart }: { readonly isRestart: boolean }): Promise<void> {
  try {
    await run('systemctl', ['enable', NODE_SERVICE, 'quarry-standby']);
    await run('systemctl', [isRestart ? 'restart' : 'start', NODE_SERVICE]);
  } catch (cause) {
    throw new CliError(
      'CLI_INCOMPLETE',
      `the configuration was written, but the service failed to start. Check "journalctl -u ${NODE_SERVICE} -n 20" for the cause`,
      { cause },
    );
  }
}

/** Enables and starts the disk writer and the FUSE server. */
export async function startNovaServices({ terminal, signal }: Session, socketPath: string): Promise<void> {
  terminal.note('Starting quarry-writer.socket and quarry-fuse ...');
  await run('systemctl', ['enable', '--now', 'quarry-writer.socket']).catch((cause: unknown) => {
    const message =
      'this host has joined, but the disk writer failed to start. Run "systemctl status quarry-writer.socket"';
    throw new CliError('CLI_INCOMPLETE', message, { cause });
  });
  // An unresponsive disk writer is ignored here, because `quarry doctor` reports it.
  const status = await createWriterClient({ socketPath })
    .status({ signal })
    .catch(() => signal.throwIfAborted());
  const unfit = status?.problems.find(({ isPermanent }) => isPermanent);
  if (unfit)
    return terminal.note(`Fast unshelves are not available on this host, because ${unfit.message}. ${unfit.advice}`);
  // Without FUSE, systemd skips the service but reports success, so check that the service is active.
  await run('systemctl', ['enable', '--now', 'quarry-fuse'])
    .then(() => run('systemctl', ['is-active', 'quarry-fuse']))
    .catch(() =>
      terminal.note(
        'quarry-fuse failed to start, so Quarry will write whole base files instead of lazy ones. Check "journalctl -u quarry-fuse".',
      ),
    );
}
