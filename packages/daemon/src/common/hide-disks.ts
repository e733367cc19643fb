/**
 * Prevents the daemon from reading instance disks, which Nova makes readable by every user on the host. Landlock is
 * used because it denies access only to file contents. A mount would also hide file names and timestamps, which Quarry
 * needs to detect a disk left behind by a failed unshelve.
 */
import { mkdir, stat } from 'node:fs/promises';
import { join, resolve } from 'node:path';
import { exists, parseListenFds, type Abortable, type Clock, type Logger } from '@quarry/runtime';
import { callLibc, denyReading } from '@quarry/runtime/linux';

/**
 * The environment variable that marks the re-executed process. It contains the path of `_base` if that directory did
 * not exist, and is empty otherwise.
 */
const RESTARTED = 'QUARRY_HIDDEN_BASE';
const F_SETFD = 2;
/** A short delay that lets Node.js handle a pending SIGTERM, which would otherwise be lost in the re-exec. */
const SIGNAL_PAUSE_MS = 10;

/**
 * Drops permission to read instance disks and re-executes the same command in this process. The re-exec is needed
 * because Landlock restricts only the calling thread, and exec replaces all other threads. Resolves in the re-executed
 * process. If the kernel cannot hide the disks, logs the reason and resolves.
 * @throws the signal's reason
 */
export async function hideDisks(
  paths: { readonly instancesPath: string; readonly dataDirectory?: string },
  logger: Logger,
  { clock, signal }: Abortable & { readonly clock: Clock },
): Promise<void> {
  const instancesPath = resolve(paths.instancesPath);
  if (RESTARTED in process.env) return logger.info('instance disks are hidden from this process', { instancesPath });
  const base = join(instancesPath, '_base');
  const environment = { ...process.env, [RESTARTED]: (await exists(base)) ? '' : base };
  try {
    await denyReading(instancesPath, [base, ...(await ifOwned(paths.dataDirectory))]);
  } catch (error) {
    const advice = 'Use Linux 5.19 or later with Landlock enabled, and allow the landlock_* system calls';
    return logger.warn('cannot hide instance disks from this process', { instancesPath, error, advice });
  }
  await clock.sleep(SIGNAL_PAUSE_MS, { signal });
  // Node.js sets O_CLOEXEC on the sockets inherited from systemd. Clear it so that they survive the exec.
  for (const { fd } of parseListenFds(process.env, process.pid)) callLibc('int fcntl(int, int, int)', fd, F_SETFD, 0);
  process.execve?.(process.execPath, [process.execPath, ...process.execArgv, ...process.argv.slice(1)], environment);
}

/** Whether `_base` was created after `hideDisks` ran, in which case only a new process can read its files. */
export async function isBaseHidden(): Promise<boolean> {
  const base = process.env[RESTARTED] ?? '';
  return base !== '' && (await exists(base));
}

/**
 * Returns the data directory as a path that remains readable, but only if this user owns it. The exemption is needed
 * because the directory can be inside Nova's instances directory. Ownership is checked because a compromised daemon
 * could have replaced the directory with a link to an instance's directory.
 */
async function ifOwned(directory: string | undefined): Promise<string[]> {
  if (directory === undefined) return [];
  await mkdir(directory, { mode: 0o700 }).catch(() => {}); // usually exists; the daemon reports other errors
  const found = await stat(directory).catch(() => undefined); // the daemon reports an unusable directory
  return found?.uid === process.geteuid?.() ? [directory] : [];
}
