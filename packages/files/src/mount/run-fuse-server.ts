/** `quarry fuse`: serves the lazy base files of Nova. */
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
import { refuseUnfitHost, serveMount } from './kept-mount.ts';
import type { KeptMount, MountSource } from './kept-mount.ts';

export interface FilesDeps {
  readonly clock: Clock;
  readonly logger: Logger;
  /** An error stops only a new mount, and no restart for which guests wait. */
  readonly readSettings: () => FilesSettings;
  /** Why the file system of this directory of instances can have no lazy files. Undefined: it can. */
  readonly findUnfitReason: (instancesPath: string) => Promise<string | undefined>;
}

export interface FilesSettings {
  /** Nova's directory of instances. */
  readonly instancesPath: string;
  /** The control socket and the user of the daemon. */
  readonly controlSocket: string;
  readonly user: MountSource['user'];
}

/** The disk of the instances may be mounted late, or be full for a moment. Stopped guests may need their lazy files. */
const TRANSIENT_ERRORS = new Set<string | undefined>(['ENOENT', 'ENOSPC', 'EDQUOT', 'EROFS', 'EIO', 'ENOMEM']);
/** systemd restarts this service at once, because guests wait after a crash. */
const RESTART_PAUSE_MS = 10_000;

/**
 * Serves until the signal aborts. It never unmounts, because a restart must not disturb the guests.
 * @throws MountError
 */
export async function runFuseServer(deps: FilesDeps, { signal }: Abortable): Promise<void> {
  const { clock, logger } = deps;
  const inherited = inheritMount();
  if (inherited) enter(inherited.source.directory);
  const mount = inherited ? withCurrentDaemon(inherited, deps) : await mountOrGiveUp(deps, { signal });
  const { directory, user } = mount.source;
  const path = lazyMountPath(directory);
  const owner = statSync('.').uid;
  dropRoot(user, owner);
  const restart = new AbortController();
  // Only root can take the id of a new owner. systemd keeps the mount for the next process.
  const onSweep = (): void => {
    if (user.uid === 0 || !isUnderSystemd() || statSync('.').uid === owner) return;
    logger.info('restarts, because the directory has a new owner', { directory });
    restart.abort();
  };
  logger.info(inherited ? 'continues to serve lazy files' : 'serves lazy files', { path });
  await serveMount({ clock, logger, onSweep }, mount, {
    directory: '.',
    path,
    signal: AbortSignal.any([signal, restart.signal]),
  });
}

/** The operator may have moved the data directory of the daemon, and its socket with it. */
function withCurrentDaemon(mount: KeptMount, { logger, readSettings }: FilesDeps): KeptMount {
  try {
    const socket = resolve(lazySocketPath(readSettings().controlSocket));
    return { ...mount, source: { ...mount.source, socket } };
  } catch (error) {
    logger.warn('cannot read the settings, and keeps the earlier ones', { error });
    return mount;
  }
}

/** Becomes the user of the daemon. The saved user id is that of the directory's owner, for `asOwnerOf`. */
function dropRoot({ uid, gid }: MountSource['user'], owner: number): void {
  // The daemon may then signal this process. Without a listener, this signal opens Node's debugger.
  process.on('SIGUSR1', () => {});
  process.setgroups?.([]);
  process.setgid?.(gid);
  callLibc('int setresuid(unsigned int, unsigned int, unsigned int)', uid, uid, owner === 0 ? uid : owner);
}

/** @throws MountError MOUNT_UNUSABLE if a restart cannot end the cause */
async function mountOrGiveUp(deps: FilesDeps, options: Abortable): Promise<KeptMount> {
  const { clock, readSettings, findUnfitReason } = deps;
  try {
    refuseUnfitHost();
    const settings = readSettings();
    const unfit = await findUnfitReason(resolve(settings.instancesPath));
    if (unfit === undefined) return await mountAnew(settings);
    notify('READY=1'); // nothing needs a repair, so the service must not count as failed
    throw new MountError('MOUNT_UNUSABLE', `this host has no lazy files, because ${unfit}. Nova works without them`);
  } catch (cause) {
    if (cause instanceof MountError) throw cause;
    if (isUnderSystemd() && TRANSIENT_ERRORS.has(errorCode(cause))) {
      await clock.sleep(RESTART_PAUSE_MS, options);
      throw cause;
    }
    const message = `cannot mount lazy files: ${messageOf(cause)}. After the repair, start this service again`;
    throw new MountError('MOUNT_UNUSABLE', message, { cause });
  }
}

async function mountAnew({ instancesPath, controlSocket, user }: FilesSettings): Promise<KeptMount> {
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
    throw new MountError('MOUNT_EXISTS', `another process already serves ${lazyMountPath(directory)}`);
  await ensureDirectory(path, owner, 0o755);
  return createMount(path, { directory, socket, user });
}

/** Nova can change the path. From here on root uses relative paths, so no link leads it elsewhere. */
function enter(directory: string): void {
  const fd = openSync(directory, constants.O_DIRECTORY | constants.O_NOFOLLOW);
  process.chdir(`/proc/self/fd/${fd}`);
  closeSync(fd);
}
