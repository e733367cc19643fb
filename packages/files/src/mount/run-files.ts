/** `quarry files`: serves the lazy base files of Nova. */
import { closeSync, constants, openSync, statSync } from 'node:fs';
import { dirname, resolve } from 'node:path';
import process from 'node:process';
import { removeDeadMounts } from '@quarry/linux';
import type { Session } from '../../cli/feature-cli.ts';
import { createLog } from '../../cli/log.ts';
import type { Config } from '../../config/config.ts';
import { createBaseDirectory, ensureDirectory } from '../../lazy/create-base-directory.ts';
import { lazyMountPath, lazySocketPath, novaLazyDirectory } from '../../lazy/lazy-protocol.ts';
import { createMount, inheritMount, MountError, refuseUnfitHost, serveMount } from './kept-mount.ts';
import type { KeptMount } from './kept-mount.ts';

/** Serves until the signal aborts. It never unmounts, because a restart must not disturb the guests. */
export async function runFiles({ clock, signal, config }: Session): Promise<void> {
  refuseUnfitHost();
  const logger = createLog({ level: 'info', format: 'auto' });
  const inherited = inheritMount();
  if (inherited) enter(inherited.source.directory);
  const mount = inherited ?? (await mountAnew(config()));
  const { directory, user } = mount.source;
  process.setgroups?.([]);
  process.setgid?.(user.gid);
  process.setuid?.(user.uid);
  logger.info(inherited ? 'continues to serve lazy files' : 'serves lazy files', { path: lazyMountPath(directory) });
  await serveMount({ clock, logger }, mount, { directory: '.', signal });
}

async function mountAnew(config: Config): Promise<KeptMount> {
  const { instancesPath } = (config as Config & { readonly unshelve: { readonly instancesPath: string } }).unshelve;
  const directory = novaLazyDirectory(resolve(instancesPath));
  const socket = resolve(lazySocketPath(config.control.socket));
  const dataDirectory = config.node.dataDirectory;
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
