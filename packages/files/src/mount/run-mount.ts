/** `quarry mount`: serves one lazy file at a path. */
import { constants, existsSync, lstatSync, readlinkSync, realpathSync, rmSync, statSync } from 'node:fs';
import { open } from 'node:fs/promises';
import { basename, dirname, join, resolve } from 'node:path';
import process from 'node:process';
import { followLinks } from '@quarry/image';
import { errorCode } from '@quarry/runtime';
import type { Abortable, Clock, Logger } from '@quarry/runtime';
import type { Permissions } from '../fuse/fuse-format.ts';
import { removeDeadMounts, unmount } from '../fuse/fuse-mount.ts';
import { mountFilePath, type MountedFile } from '../protocol/lazy-protocol.ts';
import { ONLY_ROOT, savedPermissions } from './file-permissions.ts';
import {
  createMount,
  forgetMount,
  inheritMount,
  isUnderSystemd,
  MountError,
  refuseUnfitHost,
  serveMount,
} from './kept-mount.ts';
import type { KeptMount, MountSource } from './kept-mount.ts';
import { lockPath } from './lock-path.ts';
import { createPlaceholder, isPlaceholder, readPlaceholder } from './placeholder.ts';

export interface MountDeps {
  readonly clock: Clock;
  readonly logger: Logger;
  /**
   * Has the daemon open the lazy file for an absolute path. `lastName` is that of the file that the path has shown last.
   * Not called for a mount that systemd has kept.
   */
  readonly open: (path: string, lastName: string | undefined) => Promise<MountedFile>;
  readonly free: (path: string) => Promise<boolean>;
  /** Returns the path of the daemon's control socket. */
  readonly findSocket: () => string;
  /** Returns the user and group of the daemon. */
  readonly findUser: () => { readonly uid: number; readonly gid: number };
  readonly onMounted: (file: MountedFile, path: string) => void;
}

/**
 * Serves until the signal aborts, or until the operator unmounts the file. The daemon keeps the disk for the path.
 * @throws MountError, and the errors of `open`
 */
export async function runMount(deps: MountDeps, givenPath: string, { signal }: Abortable): Promise<void> {
  const { clock, logger } = deps;
  refuseUnfitHost();
  const path = await realPathOf(givenPath);
  // The owner of a parent can replace it by a link at any time. So root reaches the file only through this handle.
  await using parent = await open(dirname(path), constants.O_DIRECTORY);
  const target = `/proc/self/fd/${parent.fd}/${basename(path)}`;
  if (readlinkSync(dirname(target)) !== dirname(path))
    throw new MountError('MOUNT_UNUSABLE', `${dirname(path)} was replaced. Check who can write above it`);
  const mount = inheritMount() ?? (await mountAnew(deps, path, target));
  const { directory, user } = mount.source;
  {
    using _rights = takeRightsOf(user);
    await serveMount({ clock, logger }, mount, { directory, path, signal });
  }
  try {
    // systemd sends the same signal for a restart as for a stop, so a file in use stays for the next process.
    if (signal.aborted) unmount(target, { evenIfBusy: !isUnderSystemd() });
  } catch (error) {
    if (errorCode(error) === 'EBUSY') return logger.info('the file is in use, and stays mounted', { path });
    // EINVAL: the operator has detached the mount.
    if (errorCode(error) !== 'EINVAL') throw error;
  }
  forgetMount();
  // A service returns after a reboot, and needs the placeholder's record then.
  if (!isUnderSystemd() && isPlaceholder(target)) rmSync(target);
}

/**
 * Removes what an ended mount has left at a path, which need not exist. `free` gets the absolute path, and resolves to
 * whether a disk was kept for it. Resolves to false if there was nothing to remove.
 * @throws MountError MOUNT_EXISTS, and the errors of `free`
 */
export async function clearMountPath(givenPath: string, free: (path: string) => Promise<boolean>): Promise<boolean> {
  const path = existsSync(dirname(resolve(givenPath))) ? await realPathOf(givenPath) : resolve(givenPath);
  if (removeDeadMounts(path) && !isPlaceholder(path))
    throw new MountError('MOUNT_EXISTS', `${path} is still mounted. End its "quarry mount" first`);
  const wasKept = await free(path);
  if (!isPlaceholder(path)) return wasKept;
  rmSync(path);
  return true;
}

async function realPathOf(givenPath: string): Promise<string> {
  const path = resolve(givenPath);
  const directory = await followLinks(dirname(path));
  return join(realpathSync(directory.path), basename(path));
}

/** `target` leads to the same file as `path`, and no other user can redirect it. */
async function mountAnew(deps: MountDeps, path: string, target: string): Promise<KeptMount> {
  using _lock = lockPath(dirname(deps.findSocket()), path);
  removeDeadMounts(target);
  refuseData(path, target);
  const file = await deps.open(path, readPlaceholder(target));
  const { directory, socket, name } = file;
  const { uid, gid } = deps.findUser();
  refuseData(path, target);
  try {
    const user = { uid, gid };
    const permissions = { uid: 0, gid: process.getgid?.() ?? 0, mode: 0o644 & ~process.umask() };
    const chosen = file.isRestored ? ONLY_ROOT : permissionsOfEmptyFile(target);
    {
      using _rights = takeRightsOf(user);
      const saved = savedPermissions(mountFilePath(directory, path, 'permissions'), permissions);
      // The readers of the earlier disk have no right to another one.
      const isInherited = file.earlier === 'other' && saved.current() !== permissions;
      if (chosen) saved.change(chosen);
      else if (isInherited) saved.change({ ...permissions, mode: permissions.mode & saved.current().mode });
    }
    createPlaceholder(target, name);
    const mount = createMount(target, { directory, socket, name, permissions, user });
    deps.onMounted(file, path);
    return mount;
  } catch (error) {
    if (file.earlier === 'none')
      await clearMountPath(path, deps.free).catch((cause: unknown) =>
        deps.logger.warn('the image stays until "quarry free-mount"', { path, error: cause }),
      );
    throw error;
  }
}

/** The daemon names its files, so they are opened with its rights. */
function takeRightsOf({ uid, gid }: MountSource['user']): Disposable {
  process.setgroups?.([]);
  process.setegid?.(gid);
  process.seteuid?.(uid);
  return { [Symbol.dispose]: () => process.seteuid?.(0) };
}

/** As with `cp`, an existing file keeps its owner and mode. In a shared directory, any user may have put it there. */
function permissionsOfEmptyFile(path: string): Permissions | undefined {
  const found = lstatSync(path, { throwIfNoEntry: false });
  const isShared = (statSync(dirname(path)).mode & 0o022) !== 0;
  if (!found?.isFile() || (isShared && found.uid !== 0)) return undefined;
  return { uid: found.uid, gid: found.gid, mode: found.mode & 0o777 };
}

function refuseData(path: string, target: string): void {
  const found = lstatSync(target, { throwIfNoEntry: false });
  if (!found || (found.isFile() && found.size === 0) || isPlaceholder(target)) return;
  throw new MountError('MOUNT_EXISTS', `${path} exists and is no empty file. Remove it, or choose another path`);
}
