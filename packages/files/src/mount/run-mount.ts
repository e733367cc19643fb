/** `quarry mount`: serves one lazy file at a path. */
import { lstatSync, realpathSync, rmSync } from 'node:fs';
import { basename, dirname, join, resolve } from 'node:path';
import process from 'node:process';
import { refuseForeignLinks } from '@quarry/image';
import { errorCode, within } from '@quarry/runtime';
import type { Abortable, Clock, Logger } from '@quarry/runtime';
import { createPlaceholder, removeDeadMounts, unmount } from '../fuse/fuse-mount.ts';
import type { MountedFile } from '../protocol/lazy-protocol.ts';
import {
  createMount,
  forgetMount,
  inheritMount,
  isUnderSystemd,
  MountError,
  refuseUnfitHost,
  serveMount,
} from './kept-mount.ts';
import type { KeptMount } from './kept-mount.ts';

/** Maximum time that `runMount` waits for the daemon after its signal has aborted. */
export const RELEASE_WITHIN_MS = 5000;

export interface MountDeps {
  readonly clock: Clock;
  readonly logger: Logger;
  /** Has the daemon open the lazy file for an absolute path. Not called for a mount that systemd has kept. */
  readonly open: (path: string) => Promise<MountedFile>;
  readonly release: (path: string, options: Abortable) => Promise<void>;
  /** Returns the user and group of the daemon. */
  readonly findUser: () => { readonly uid: number; readonly gid: number };
  readonly onMounted: (file: MountedFile, path: string) => void;
}

/**
 * Serves until the signal aborts, or until the operator unmounts the file.
 * @throws MountError, and the errors of `open`
 */
export async function runMount(deps: MountDeps, givenPath: string, { signal }: Abortable): Promise<void> {
  const { clock, logger } = deps;
  refuseUnfitHost();
  await refuseForeignLinks(dirname(resolve(givenPath)));
  const path = join(realpathSync(dirname(resolve(givenPath))), basename(resolve(givenPath)));
  const mount = inheritMount() ?? (await mountAnew(deps, path));
  const { directory, user } = mount.source;
  // The daemon names the files, so they are opened with its rights.
  process.setgroups?.([]);
  process.setegid?.(user.gid);
  process.seteuid?.(user.uid);
  await serveMount({ clock, logger }, mount, { directory, path, signal });
  process.seteuid?.(0);
  try {
    // systemd sends the same signal for a restart as for a stop, so a file in use stays for the next process.
    if (signal.aborted) unmount(path, { evenIfBusy: !isUnderSystemd() });
  } catch (error) {
    if (errorCode(error) === 'EBUSY') return logger.info('the file is in use, and stays mounted', { path });
    // EINVAL: the operator has detached the mount.
    if (errorCode(error) !== 'EINVAL') throw error;
  }
  forgetMount();
  await cleanUp(deps, path);
}

async function mountAnew(deps: MountDeps, path: string): Promise<KeptMount> {
  removeDeadMounts(path);
  refuseData(path);
  const file = await deps.open(path);
  const { directory, socket, name } = file;
  const { uid, gid } = deps.findUser();
  refuseData(path);
  try {
    // An empty file would be there again after a reboot, and QEMU would take it for a disk of zeros.
    rmSync(path, { force: true });
    createPlaceholder(path);
    const mount = createMount(path, { directory, socket, name, user: { uid, gid } });
    deps.onMounted(file, path);
    return mount;
  } catch (error) {
    await cleanUp(deps, path);
    throw error;
  }
}

function isFree(path: string): boolean {
  const found = lstatSync(path, { throwIfNoEntry: false });
  return !found || (found.isFile() && found.size === 0) || (found.isSocket() && (found.mode & 0o777) === 0);
}

function refuseData(path: string): void {
  if (!isFree(path))
    throw new MountError('MOUNT_EXISTS', `${path} exists and is no empty file. Remove it, or choose another path`);
}

async function cleanUp({ clock, logger, release }: MountDeps, path: string): Promise<void> {
  await within(clock, RELEASE_WITHIN_MS, undefined, (options) => release(path, options)).catch((error: unknown) =>
    logger.warn('the daemon keeps the image until the next mount at this path', { path, error }),
  );
  if (isFree(path)) rmSync(path, { force: true });
}
