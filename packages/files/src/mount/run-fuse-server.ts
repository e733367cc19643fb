/** The `quarry fuse` command, which serves Nova's lazy base files. */
import { closeSync, constants, openSync, statSync } from 'node:fs';
import { dirname, resolve } from 'node:path';
import process from 'node:process';
import { errorCode, messageOf } from '@quarry/runtime';
import type { Abortable, Clock, Logger } from '@quarry/runtime';
import { callLibc } from '@quarry/runtime/linux';
import { removeDeadMounts } from '../fuse/fuse-mount.ts';
import { createBaseDirectory, ensureDirectory } from '../protocol/create-base-directory.ts';
import { lazyMountPath, lazySocketPath, novaLazyDirectory } from '../protocol/lazy-protocol.ts';
import { createMount, inheritMount, isUnderSystemd, MountError, notify } from './kept-mount.ts';
import { checkHostSupport, serveMount } from './kept-mount.ts';
import type { KeptMount, MountSource } from './kept-mount.ts';

export interface FuseCommandDeps {
  readonly clock: Clock;
  readonly logger: Logger;
  /**
   * Reads the settings. If this throws, a new mount fails, but an inherited mount is still served, because guests are
   * waiting on it.
   */
  readonly readSettings: () => FuseSettings;
  /**
   * Returns the reason why the file system of this instances directory cannot support lazy files, or undefined if it
   * can.
   */
  readonly findUnsupportedReason: (instancesPath: string) => Promise<string | undefined>;
}

export interface FuseSettings {
  /** Nova's instances directory. */
  readonly instancesPath: string;
  /** The daemon's control socket. `user` is the user that the daemon runs as. */
  readonly controlSocket: string;
  readonly user: MountSource['user'];
}

/**
 * Mount errors that are worth retrying: the instances disk can be mounted late or be temporarily full, and stopped
 * guests may need their lazy files.
 */
const TRANSIENT_ERRORS = new Set<string | undefined>(['ENOENT', 'ENOSPC', 'EDQUOT', 'EROFS', 'EIO', 'ENOMEM']);
/**
 * Delay before exiting on a transient error, to avoid a tight restart loop. systemd restarts this service without a
 * delay, because guests are blocked after a crash.
 */
const RESTART_PAUSE_MS = 10_000;

/**
 * Serves until the signal is aborted. Never unmounts, because a restart must not disturb running guests.
 * @throws MountError
 */
export async function runFuseServer(deps: FuseCommandDeps, { signal }: Abortable): Promise<void> {
  const { clock, logger } = deps;
  const inherited = inheritMount();
  if (inherited) enter(inherited.source.directory);
  const mount = inherited ? withCurrentDaemon(inherited, deps) : await mountOrGiveUp(deps, { signal });
  const { directory, user } = mount.source;
  const path = lazyMountPath(directory);
  const owner = statSync('.').uid;
  dropRoot(user, owner);
  const restart = new AbortController();
  // Restart if the directory's owner changes, because only root can assume the new user ID. systemd preserves the mount
  // for the next process.
  const onSweep = (): void => {
    if (user.uid === 0 || !isUnderSystemd() || statSync('.').uid === owner) return;
    logger.info('restarting because the directory has a new owner', { directory });
    restart.abort();
  };
  logger.info(inherited ? 'resumed serving lazy files' : 'serving lazy files', { path });
  await serveMount({ clock, logger, onSweep }, mount, {
    directory: '.',
    path,
    signal: AbortSignal.any([signal, restart.signal]),
  });
}

/**
 * Updates the socket path, because the operator may have moved the daemon's data directory, which contains the socket.
 */
function withCurrentDaemon(mount: KeptMount, { logger, readSettings }: FuseCommandDeps): KeptMount {
  try {
    const socket = resolve(lazySocketPath(readSettings().controlSocket));
    return { ...mount, source: { ...mount.source, socket } };
  } catch (error) {
    logger.warn('cannot read the settings; keeping the previous ones', { error });
    return mount;
  }
}

/** Switches to the daemon's user. The directory owner's ID is retained as the saved user ID, for `asOwnerOf`. */
function dropRoot({ uid, gid }: MountSource['user'], owner: number): void {
  // The daemon can now signal this process, and without a listener SIGUSR1 would start the Node.js debugger.
  process.on('SIGUSR1', () => {});
  process.setgroups?.([]);
  process.setgid?.(gid);
  callLibc('int setresuid(unsigned int, unsigned int, unsigned int)', uid, uid, owner === 0 ? uid : owner);
}

/** @throws MountError MOUNT_UNUSABLE if a restart would not resolve the problem */
async function mountOrGiveUp(deps: FuseCommandDeps, options: Abortable): Promise<KeptMount> {
  const { clock, readSettings, findUnsupportedReason } = deps;
  try {
    checkHostSupport();
    const settings = readSettings();
    const unsupported = await findUnsupportedReason(resolve(settings.instancesPath));
    if (unsupported === undefined) return await mountFresh(settings);
    notify('READY=1'); // there is nothing to fix, so the service must not be marked as failed
    throw new MountError(
      'MOUNT_UNUSABLE',
      `lazy files are unavailable on this host because ${unsupported}. Nova works without them`,
    );
  } catch (cause) {
    if (cause instanceof MountError) throw cause;
    if (isUnderSystemd() && TRANSIENT_ERRORS.has(errorCode(cause))) {
      await clock.sleep(RESTART_PAUSE_MS, options);
      throw cause;
    }
    const message = `cannot mount lazy files: ${messageOf(cause)}. Fix the problem, then start this service again`;
    throw new MountError('MOUNT_UNUSABLE', message, { cause });
  }
}

async function mountFresh({ instancesPath, controlSocket, user }: FuseSettings): Promise<KeptMount> {
  const directory = novaLazyDirectory(resolve(instancesPath));
  const socket = resolve(lazySocketPath(controlSocket));
  await createBaseDirectory(dirname(directory), user.uid);
  const novaUid = statSync(instancesPath).uid;
  enter(directory);
  const owner = statSync('.');
  const isOfNova = owner.uid !== 0 && owner.uid === novaUid;
  if (!isOfNova && owner.uid !== user.uid)
    throw new MountError('MOUNT_UNUSABLE', `${directory} must have the same owner as ${instancesPath}`);
  const path = lazyMountPath('.');
  if (removeDeadMounts(path))
    throw new MountError('MOUNT_EXISTS', `another process is already serving ${lazyMountPath(directory)}`);
  await ensureDirectory(path, owner, 0o755);
  return createMount(path, { directory, socket, user });
}

/**
 * Changes into the directory, so that root can use relative paths from here on. Nova's user can modify the absolute
 * path, and could otherwise redirect root with a symbolic link.
 */
function enter(directory: string): void {
  const fd = openSync(directory, constants.O_DIRECTORY | constants.O_NOFOLLOW);
  process.chdir(`/proc/self/fd/${fd}`);
  closeSync(fd);
}
