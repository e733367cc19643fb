/** `quarry files`: serves the lazy base files of Nova. */
import * as fs from 'node:fs';
import { basename, dirname } from 'node:path';
import process from 'node:process';
import { removeDeadMounts } from '@quarry/linux';
import type { Session } from '../../cli/feature-cli.ts';
import { createLog } from '../../cli/log.ts';
import type { Config } from '../../config/config.ts';
import { lazyMountPath, lazySocketPath, novaLazyDirectory } from '../../lazy/lazy-protocol.ts';
import { createMount, inheritMount, MountError, refuseUnfitHost, serveMount } from './kept-mount.ts';
import type { KeptMount, MountSource } from './kept-mount.ts';

const { O_DIRECTORY, O_NOFOLLOW } = fs.constants;

/** Serves until the signal aborts. It never unmounts, because a restart must not disturb the guests. */
export async function runFiles({ clock, signal, config }: Session): Promise<void> {
  refuseUnfitHost();
  const logger = createLog({ level: 'info', format: 'auto' });
  const inherited = inheritMount();
  if (inherited) enter(inherited.source.directory);
  const mount = inherited ?? mountAnew(config());
  const { directory, user } = mount.source;
  if (user) {
    process.setgroups?.([]);
    process.setgid?.(user.gid);
    process.setuid?.(user.uid);
  }
  logger.info(inherited ? 'continues to serve lazy files' : 'serves lazy files', { path: lazyMountPath(directory) });
  await serveMount({ clock, logger }, mount, { directory: '.', signal });
}

/**
 * Root works with relative paths in directories that Nova and the daemon can change. So a link that one of them puts
 * there cannot lead root to another place.
 */
function mountAnew(config: Config): KeptMount {
  const { instancesPath } = (config as Config & { readonly unshelve: { readonly instancesPath: string } }).unshelve;
  const directory = novaLazyDirectory(instancesPath);
  // The daemon owns its data directory, and only its user can open its socket.
  const { uid, gid } = fs.statSync(config.node.dataDirectory);
  const source: MountSource = { directory, socket: lazySocketPath(config.control.socket), user: { uid, gid } };
  process.chdir(instancesPath);
  const nova = fs.statSync('.');
  // Nova creates `_base` with its first download.
  if (!fs.existsSync('_base')) createDirectory('_base', nova, 0o755);
  process.chdir(dirname(directory));
  createDirectory(basename(directory), { uid, gid: fs.statSync('.').gid }, 0o2771);
  enter(basename(directory));
  if (fs.statSync('.').uid !== uid)
    throw new MountError('MOUNT_UNUSABLE', `${directory} must belong to the user of ${config.node.dataDirectory}`);
  const path = lazyMountPath('.');
  if (removeDeadMounts(path))
    throw new MountError('MOUNT_EXISTS', `another process already serves ${lazyMountPath(directory)}`);
  createDirectory(path, { uid: 0, gid: 0 }, 0o755);
  return createMount(path, source);
}

/** Gives the owner and the mode only to an empty directory, so that no user gains the files of another. */
function createDirectory(name: string, { uid, gid }: Pick<fs.Stats, 'uid' | 'gid'>, mode: number): void {
  if (!fs.lstatSync(name, { throwIfNoEntry: false })) fs.mkdirSync(name, 0o700);
  withDirectory(name, (fd) => {
    if (fs.readdirSync(`/proc/self/fd/${fd}`).length > 0) return;
    fs.fchownSync(fd, uid, gid);
    fs.fchmodSync(fd, mode);
  });
}

function enter(path: string): void {
  withDirectory(path, (fd) => process.chdir(`/proc/self/fd/${fd}`));
}

function withDirectory(path: string, use: (fd: number) => void): void {
  const fd = fs.openSync(path, O_DIRECTORY | O_NOFOLLOW);
  try {
    use(fd);
  } finally {
    fs.closeSync(fd);
  }
}
