/** `quarry files`: serves the lazy base files of Nova. */
import { closeSync, constants, openSync, statSync } from 'node:fs';
import { dirname, resolve } from 'node:path';
import process from 'node:process';
import type { Abortable, Clock, Logger } from '@quarry/runtime';
import { removeDeadMounts } from '../fuse/fuse-mount.ts';
import { createBaseDirectory, ensureDirectory } from '../protocol/create-base-directory.ts';
import { lazyMountPath, lazySocketPath, novaLazyDirectory } from '../protocol/lazy-protocol.ts';
import { createMount, inheritMount, MountError, refuseUnfitHost, serveMount } from './kept-mount.ts';
import type { KeptMount } from './kept-mount.ts';

export interface FilesDeps {
  readonly clock: Clock;
  readonly logger: Logger;
  /** Called only for a new mount, so that broken settings do not stop a restart while guests wait. */
  readonly readSettings: () => FilesSettings;
}

export interface FilesSettings {
  /** Nova's directory of instances. */
  readonly instancesPath: string;
  /** The control socket and the data directory of the daemon. */
  readonly controlSocket: string;
  readonly dataDirectory: string;
}

/**
 * Serves until the signal aborts. It never unmounts, because a restart must not disturb the guests.
 * @throws MountError
 */
export async function runFiles({ clock, logger, readSettings }: FilesDeps, { signal }: Abortable): Promise<void> {
  refuseUnfitHost();
  const inherited = inheritMount();
  if (inherited) enter(inherited.source.directory);
  const mount = inherited ?? (await mountAnew(readSettings()));
  const { directory, user } = mount.source;
  process.setgroups?.([]);
  process.setgid?.(user.gid);
  process.setuid?.(user.uid);
  logger.info(inherited ? 'continues to serve lazy files' : 'serves lazy files', { path: lazyMountPath(directory) });
  await serveMount({ clock, logger }, mount, { directory: '.', signal });
}

async function mountAnew({ instancesPath, controlSocket, dataDirectory }: FilesSettings): Promise<KeptMount> {
  const directory = novaLazyDirectory(resolve(instancesPath));
  const socket = resolve(lazySocketPath(controlSocket));
  // The daemon owns its data directory, and only its user can open its socket.
  const { uid, gid } = statSync(dataDirectory);
  await createBaseDirectory(dirname(directory), uid);
  enter(directory);
  if (statSync('.').uid !== uid)
    throw new MountError('MOUNT_UNUSABLE', `${directory} must have the same owner as ${dataDirectory}`);
  const path = lazyMountPath('.');
  if (removeDeadMounts(path))
    throw new MountError('MOUNT_EXISTS', `another process already serves ${lazyMountPath(directory)}`);
  await ensureDirectory(path, { uid: 0, gid: 0 }, 0o755);
  return createMount(path, { directory, socket, user: { uid, gid } });
}

/** Nova and the daemon can change the path. From here on root uses relative paths, so no link leads it elsewhere. */
function enter(directory: string): void {
  const fd = openSync(directory, constants.O_DIRECTORY | constants.O_NOFOLLOW);
  process.chdir(`/proc/self/fd/${fd}`);
  closeSync(fd);
}
