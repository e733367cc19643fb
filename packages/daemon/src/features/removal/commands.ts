import { readdir, rm, stat } from 'node:fs/promises';
import { dirname, join, resolve } from 'node:path';
import process from 'node:process';
import { findLazyReaders, novaLazyDirectory } from '@quarry/files/protocol';
import { findLazyInstances, removeOwnFiles } from '@quarry/nova';
import { pinOfReason } from '@quarry/pins';
import { errorCode, exists, syncDirectory, within } from '@quarry/runtime';
import { readMounts } from '@quarry/runtime/linux';
import { CliError } from '../../cli/cli-error.ts';
import type { Session } from '../../cli/feature-cli.ts';
import type { DaemonStatus } from '../../common/call-types.ts';
import { novaSectionOf } from '../../config/nova-section.ts';
import { showStatus } from '../../control/control-api.ts';
import { readImageDirectories, readPinReasons } from '../../node/open-disk.ts';
import { findNovaUse } from './find-nova-use.ts';

const STATUS_MS = 20_000;

/**
 * Fails if anything depends on Quarry on this host. Reads Nova's files directly, so it also works while the daemon is
 * down.
 * @throws CliError CLI_IN_USE
 */
export async function refuseDependents(session: Session, { isOnlyFiles }: { readonly isOnlyFiles: boolean }) {
  // The FUSE server keeps its existing mount when the operator changes `nova.instancesPath`, so also check the
  // instances directories that contain a mount.
  const served = (await listMountPoints()).flatMap((path) => instancesPathOf(dirname(path)));
  const instancesPaths = [...new Set([resolve(novaSectionOf(session.config()).instancesPath), ...served])];
  const lines = [
    ...[...new Set((await Promise.all(instancesPaths.map(findLazyInstances))).flat())].map(
      (instance) => `instance ${instance}: its base file is incomplete. Run "quarry drain" to wait for it`,
    ),
    ...(await findLazyReaders(instancesPaths.map(novaLazyDirectory))).open.map(
      (reader) => `${reader}: reading through quarry-fuse. Stop, hard-reboot or migrate it`,
    ),
  ];
  if (!isOnlyFiles) {
    lines.push(...(await findNovaUse({ config: session.config(), clock: session.clock, root: '/' }, session)));
    const status = await findStatus(session);
    for (const host of status?.lazyHosts ?? [])
      lines.push(`host ${host}: its lazy files depend on this seeder. Run "quarry drain" on that host`);
    for (const host of status ? [] : await findSavedLazyHosts(session))
      lines.push(
        `host ${host}: its lazy files depended on this seeder when the seeder stopped. Start the seeder and try again`,
      );
  }
  if (lines.length > 0) throw new CliError('CLI_IN_USE', 'Quarry is still in use on this host', { details: { lines } });
}

/**
 * Deletes all cached images, but keeps the keys and settings.
 * @throws CliError CLI_IN_USE
 */
export async function removeImages(session: Session): Promise<void> {
  const config = session.config();
  const { dataDirectory } = config.node;
  const instancesPath = resolve(novaSectionOf(config).instancesPath);
  await refuseDependents(session, { isOnlyFiles: false });
  if ((await findStatus(session)) || (await listMountPoints()).length > 0)
    throw new CliError('CLI_IN_USE', 'Quarry is still running. Stop its services and unmount _base/quarry/lazy');
  const cache = join(dataDirectory, 'cache');
  const earlierPaths = (await readImageDirectories(cache)).flatMap(instancesPathOf);
  for (const path of new Set([instancesPath, ...earlierPaths])) {
    // A previously used path can be a stale copy of Nova's directory. If disks there depend on lazy files, keep those
    // files instead of failing the command.
    if ((await findLazyInstances(path)).length > 0)
      session.terminal.note(`Keeping ${novaLazyDirectory(path)}, because disks in ${path} depend on its files.`);
    else if (await exists(path)) await asOwnerOf(path, () => removeOwnFiles(path));
  }
  if (await exists(join(cache, 'FORMAT')))
    await asOwnerOf(dataDirectory, async () => {
      // A seeder's image list refers to the cache, so it must be gone first.
      await rm(join(dataDirectory, 'watch'), { recursive: true, force: true });
      await syncDirectory(dataDirectory);
      // The cache directory may be a mount point, so delete only its contents. Keep FORMAT so that the command can be
      // rerun after a crash.
      const names = (await readdir(cache)).filter((name) => name !== 'FORMAT' && name !== 'lost+found');
      for (const name of names) await rm(join(cache, name), { recursive: true, force: true });
    });
  session.terminal.result({ dataDirectory }, () => `No images remain in ${dataDirectory}.`);
}

/**
 * Returns the peer IDs of the hosts whose lazy files depend on this stopped seeder, based on its saved pins. If an
 * image was deleted from Glance, the seeder may hold the only remaining copy.
 */
async function findSavedLazyHosts({ config, clock }: Session): Promise<string[]> {
  const { dataDirectory } = config().node;
  const cache = join(dataDirectory, 'cache');
  if (!(await exists(join(cache, 'index')))) return [];
  // A corrupt cache cannot serve any host, and must not prevent the operator from uninstalling Quarry.
  const reasons = await asOwnerOf(dataDirectory, () => readPinReasons(cache)).catch(() => []);
  const pins = reasons.flatMap((reason) => pinOfReason(reason) ?? []);
  const live = pins.filter(({ owner, untilMs }) => owner === 'lazy' && untilMs > clock.wallMs());
  return [...new Set(live.map(({ requester }) => requester))];
}

/**
 * Runs `work` as the directory's owner. The owner can plant symlinks in the directory, so deleting there with root
 * privileges would be unsafe.
 */
async function asOwnerOf<T>(directory: string, work: () => Promise<T>): Promise<T> {
  if (process.geteuid?.() !== 0) return await work();
  const { uid, gid } = await stat(directory);
  process.setgroups?.([]);
  process.setegid?.(gid);
  process.seteuid?.(uid);
  try {
    return await work();
  } finally {
    process.seteuid?.(0);
    process.setegid?.(0);
  }
}

/** Resolves to undefined if no daemon is running. */
async function findStatus({ send, clock, signal }: Session): Promise<DaemonStatus | undefined> {
  try {
    return await within(clock, STATUS_MS, signal, (options) => send(showStatus, {}, options));
  } catch (error) {
    if (errorCode(error) === 'CONTROL_NO_DAEMON') return undefined;
    throw error;
  }
}

/**
 * Returns the Nova instances directory that contains a lazy file directory, or an empty list for any other directory.
 */
function instancesPathOf(directory: string): string[] {
  const path = resolve(directory, '../..');
  return novaLazyDirectory(path) === directory ? [path] : [];
}

async function listMountPoints(): Promise<string[]> {
  return (await readMounts()).filter(({ type }) => type === 'fuse.quarry').map(({ path }) => path);
}
