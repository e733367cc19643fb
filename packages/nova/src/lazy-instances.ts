/**
 * Finds the instances that depend on Quarry, and removes Quarry's files from Nova's directory. Works without the daemon
 * and the disk writer.
 */
import { lstat, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { readLazyOwners } from '@quarry/files';
import { baseFilesOf, findInstancesOn, ignoreMissing, lazyNameAt, listBaseFiles } from './writer/instance-files.ts';
import { listLazyLinks, ownDirectoryIn, removeUnfinished, type NovaPaths } from './writer/instance-files.ts';

const pathsOf = (instancesPath: string): NovaPaths => ({ instancesPath, baseDirectory: join(instancesPath, '_base') });

/**
 * Returns the IDs of the instances, including stopped ones, whose base file is incomplete. Rejects with file system
 * errors.
 */
export async function findLazyInstances(instancesPath: string): Promise<string[]> {
  const nova = pathsOf(instancesPath);
  const linked = (await listLazyLinks(nova.baseDirectory)).map(({ path }) => path);
  // Also check the owners recorded for each lazy file, because an abandoned lazy file no longer has a symlink.
  const owned = (await readLazyOwners(ownDirectoryIn(nova.baseDirectory))).map(
    (image) => baseFilesOf(nova, image).base,
  );
  const instances = new Set<string>();
  for (const base of new Set([...linked, ...owned])) {
    if ((await lstat(base).catch(ignoreMissing))?.isFile()) continue;
    for (const instance of await findInstancesOn(nova, base, { countsUnreadable: true })) instances.add(instance);
  }
  return [...instances];
}

/**
 * Removes `_base/quarry`, the symlinks into it, and the disk writer's unfinished files. Complete base files and disks
 * are kept. Call this as Nova's user, and only after the services have stopped and `findLazyInstances` has returned no
 * instances.
 */
export async function removeOwnFiles(instancesPath: string): Promise<void> {
  const nova = pathsOf(instancesPath);
  for (const { base, part } of (await listBaseFiles(nova.baseDirectory).catch(ignoreMissing)) ?? [])
    for (const path of [part, base]) if ((await lazyNameAt(path)) !== undefined) await rm(path, { force: true });
  await removeUnfinished(nova);
  await rm(ownDirectoryIn(nova.baseDirectory), { recursive: true, force: true });
}
