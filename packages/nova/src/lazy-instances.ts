/** What depends on Quarry in Nova's directory, and what Quarry leaves there. Needs neither the daemon nor the writer. */
import { lstat, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { readLazyOwners } from '@quarry/files';
import { baseFilesOf, findInstancesOn, ignoreMissing, lazyNameAt, listBaseFiles } from './writer/instance-files.ts';
import { listLazyLinks, ownDirectoryIn, removeUnfinished, type NovaPaths } from './writer/instance-files.ts';

const pathsOf = (instancesPath: string): NovaPaths => ({ instancesPath, baseDirectory: join(instancesPath, '_base') });

/** The ids of the instances, also stopped ones, whose base file is not complete. Rejects with the system's errors. */
export async function findLazyInstances(instancesPath: string): Promise<string[]> {
  const nova = pathsOf(instancesPath);
  const linked = (await listLazyLinks(nova.baseDirectory)).map(({ path }) => path);
  // The link of an abandoned file is gone.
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
 * Removes `_base/quarry`, the links into it, and the writer's unfinished files. Complete base files and disks stay.
 * Call it as Nova's user, when `findLazyInstances` finds none and the services are stopped.
 */
export async function removeOwnFiles(instancesPath: string): Promise<void> {
  const nova = pathsOf(instancesPath);
  for (const { base, part } of (await listBaseFiles(nova.baseDirectory).catch(ignoreMissing)) ?? [])
    for (const path of [part, base]) if ((await lazyNameAt(path)) !== undefined) await rm(path, { force: true });
  await removeUnfinished(nova);
  await rm(ownDirectoryIn(nova.baseDirectory), { recursive: true, force: true });
}
