/**
 * Nova lets all users of its host read the disks of instances. A mount that hides them would blind the guard against
 * the disk of a failed unshelve, which needs their names and times. Landlock denies only their content.
 */
import { mkdir, stat } from 'node:fs/promises';
import { join, resolve } from 'node:path';
import { exists, parseListenFds, type Abortable, type Clock, type Logger } from '@quarry/runtime';
import { callLibc, denyReading } from '@quarry/runtime/linux';

/** This variable marks the second start. It has the path of `_base` if that was missing, and is empty otherwise. */
const RESTARTED = 'QUARRY_HIDDEN_BASE';
const F_SETFD = 2;
/** Pause in which Node handles a SIGTERM that has arrived. The second start would lose it. */
const SIGNAL_PAUSE_MS = 10;

/**
 * Starts the same command again in this process, without the right to read the disks of instances. Landlock restricts
 * only one thread, and the new start replaces all others. Resolves in that second start. If the kernel cannot hide the
 * disks, this logs why, and resolves.
 * @throws the signal's reason
 */
export async function hideDisks(
  paths: { readonly instancesPath: string; readonly dataDirectory?: string },
  logger: Logger,
  { clock, signal }: Abortable & { readonly clock: Clock },
): Promise<void> {
  const instancesPath = resolve(paths.instancesPath);
  if (RESTARTED in process.env)
    return logger.info('this process cannot read the disks of instances', { instancesPath });
  const base = join(instancesPath, '_base');
  const environment = { ...process.env, [RESTARTED]: (await exists(base)) ? '' : base };
  try {
    await denyReading(instancesPath, [base, ...(await ifOwned(paths.dataDirectory))]);
  } catch (error) {
    const advice = 'Use Linux 5.19 or later with Landlock, and allow the system calls landlock_*';
    return logger.warn('cannot hide the disks of instances from this process', { instancesPath, error, advice });
  }
  await clock.sleep(SIGNAL_PAUSE_MS, { signal });
  // Node has set O_CLOEXEC on the sockets from systemd.
  for (const { fd } of parseListenFds(process.env, process.pid)) callLibc('int fcntl(int, int, int)', fd, F_SETFD, 0);
  process.execve?.(process.execPath, [process.execPath, ...process.execArgv, ...process.argv.slice(1)], environment);
}

/** Whether `_base` has appeared after `hideDisks`. Only a new process can read its files. */
export async function isBaseHidden(): Promise<boolean> {
  const base = process.env[RESTARTED] ?? '';
  return base !== '' && (await exists(base));
}

/** The cache may lie among the instances. But a compromised daemon may have replaced it with a link to one of them. */
async function ifOwned(directory: string | undefined): Promise<string[]> {
  if (directory === undefined) return [];
  await mkdir(directory, { mode: 0o700 }).catch(() => {}); // it usually exists, and the daemon reports other errors
  const found = await stat(directory).catch(() => undefined); // the daemon reports an unusable directory
  return found?.uid === process.geteuid?.() ? [directory] : [];
}
