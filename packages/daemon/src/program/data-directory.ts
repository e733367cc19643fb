import { chown, lstat, readdir, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { codesOf, isCodedError, isDiskFault } from '@quarry/runtime';
import type { CliContext } from '../cli/feature-cli.ts';
import { DaemonError } from '../common/daemon-error.ts';

/** How long a daemon waits for another daemon to release the same data directory. */
const LOCKED_MS = 8000;

/** Retries while another process holds the cache lock, because the previous daemon may still be shutting down. */
export async function whileLocked<T>(
  { clock, signal, terminal }: Pick<CliContext, 'clock' | 'signal' | 'terminal'>,
  attempt: () => Promise<T>,
): Promise<T> {
  const giveUpAtMs = clock.now() + LOCKED_MS;
  let isWaiting = false;
  for (;;) {
    try {
      return await attempt();
    } catch (error) {
      if (!codesOf(error).includes('CACHE_LOCKED') || clock.now() >= giveUpAtMs) throw error;
      if (!isWaiting) terminal().note(`Waiting for ${lockHolderOf(error)}, which is using the same data directory ...`);
      isWaiting = true;
      await clock.sleep(200, { signal });
    }
  }
}

function lockHolderOf(error: unknown): string {
  const pid = isCodedError(error) ? error.details.pid : undefined;
  return typeof pid === 'number' ? `process ${pid}` : 'another process';
}

/**
 * Refuses to run a daemon as root in a directory where another user has planted symbolic links, because root would
 * write through them. Rejects with DAEMON_DIRECTORY_UNUSABLE.
 */
export async function refusePlantedLinks(directory: string): Promise<void> {
  // A directory that does not exist yet has no links, and a disk failure is reported during daemon startup.
  const owner = (await stat(directory).catch(() => undefined))?.uid;
  if (process.getuid?.() !== 0 || owner === 0 || owner === undefined) return;
  const refuse = (danger: string, cause?: unknown): DaemonError =>
    new DaemonError(
      'DAEMON_DIRECTORY_UNUSABLE',
      `${directory} belongs to another user (${owner}), and ${danger}. Run the daemon as that user, for example "runuser -u quarry -- quarry …"`,
      { cause, details: { directory, owner } },
    );
  const entries = await readdir(directory, { recursive: true, withFileTypes: true }).catch((cause: unknown) => {
    if (isDiskFault(cause)) return [];
    // The owner can make the scan fail deliberately, for example with a very long path.
    throw refuse('root cannot scan it for symbolic links', cause);
  });
  for (const entry of entries) {
    const path = join(entry.parentPath, entry.name);
    if (entry.isSymbolicLink() && (await lstat(path)).uid !== 0)
      throw refuse(`root would write through the symbolic link ${path}`);
  }
}

/**
 * Makes root the owner of the data directory when root runs a daemon manually. When the service is started later,
 * systemd detects the wrong owner and changes all files in the directory back to the service user.
 */
export async function ownAsRoot(directory: string): Promise<void> {
  if (process.getuid?.() === 0 && (await stat(directory)).uid !== 0) await chown(directory, 0, 0);
}
