/** `quarry mount`: serves one lazy file at a path. */
import { lstatSync, realpathSync, rmSync } from 'node:fs';
import { basename, dirname, join, resolve } from 'node:path';
import process from 'node:process';
import { refuseForeignLinks } from '@quarry/image';
import { createPlaceholder, removeDeadMounts, unmount } from '@quarry/linux';
import { errorCode, formatBytes, within } from '@quarry/runtime';
import type { Logger } from '@quarry/runtime';
import type { Session } from '../../cli/feature-cli.ts';
import { createLog } from '../../cli/log.ts';
import { openMounted, releaseMounted } from './api.ts';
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

const RELEASE_WITHIN_MS = 5000;

interface MountRequest {
  readonly image: string;
  readonly path: string;
  readonly timeoutMs: number;
}

/** Serves until the signal aborts, or until the operator unmounts the file. */
export async function runMount(session: Session, request: MountRequest): Promise<void> {
  const { clock, signal } = session;
  refuseUnfitHost();
  const logger = createLog({ level: 'info', format: 'auto' });
  await refuseForeignLinks(dirname(resolve(request.path)));
  const path = join(realpathSync(dirname(resolve(request.path))), basename(resolve(request.path)));
  session.stopLater(RELEASE_WITHIN_MS);
  const mount = inheritMount() ?? (await mountAnew(session, logger, { ...request, path }));
  const { directory, user } = mount.source;
  // The daemon names the files, so they are opened with its rights.
  process.setgroups?.([]);
  process.setegid?.(user.gid);
  process.seteuid?.(user.uid);
  await serveMount({ clock, logger }, mount, { directory, signal });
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
  await cleanUp(session, logger, path);
}

async function mountAnew(session: Session, logger: Logger, request: MountRequest): Promise<KeptMount> {
  const { path } = request;
  removeDeadMounts(path);
  refuseData(path);
  const file = await session.send(openMounted, request);
  const { directory, socket, name } = file;
  const { uid, gid } = lstatSync(session.config().control.socket);
  refuseData(path);
  try {
    // An empty file would be there again after a reboot, and QEMU would take it for a disk of zeros.
    rmSync(path, { force: true });
    createPlaceholder(path);
    const mount = createMount(path, { directory, socket, name, user: { uid, gid } });
    session.terminal.result(
      { image: file.image, path, bytes: file.bytes },
      (displayed) =>
        `${displayed.path} is the raw disk of ${request.image} (${formatBytes(displayed.bytes)}). Ctrl-C unmounts it.`,
    );
    if (!file.isKept)
      session.terminal.note('Do not delete the image while "quarry status" lists this file: no seeder keeps a copy.');
    return mount;
  } catch (error) {
    await cleanUp(session, logger, path);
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

async function cleanUp({ clock, send }: Session, logger: Logger, path: string): Promise<void> {
  await within(clock, RELEASE_WITHIN_MS, undefined, (options) => send(releaseMounted, { path }, options)).catch(
    (error: unknown) => logger.warn('the daemon keeps the image until the next mount at this path', { path, error }),
  );
  if (isFree(path)) rmSync(path, { force: true });
}
