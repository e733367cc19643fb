/** The only call that changes a disk which the writer has not written. So the writer asks Nova itself. */
import { lstat, rename } from 'node:fs/promises';
import { syncDirectory, type AbortOptions } from '@quarry/runtime';
import type { NovaApi, NovaInstance, Tokens } from '../nova-api.ts';
import { baseFilesOf, exists, instanceFilesOf, stateOf, type NovaPaths } from './instance-files.ts';
import { findLockHolder, lockPathOf } from './nova-locks.ts';
import { refused } from './disk-writer.ts';

/** See `DiskWriter.setAside`. The caller runs one call for an instance at a time. */
export async function setAside(
  { nova, api }: { readonly nova: NovaPaths; readonly api: Pick<NovaApi, 'show'> },
  { instance, tokens }: { readonly instance: string; readonly tokens: Tokens },
  options: AbortOptions,
): Promise<void> {
  const { directory, disk } = instanceFilesOf(nova, instance);
  const state = await stateOf(disk);
  if (state === undefined) return;
  const details = await api.show(instance, { headers: tokens }, options);
  const newName = await findFreeName(`${disk}.quarry-stale`);
  if (!(await isStale(nova, disk, details))) throw refused('Nova may be using the disk');
  if ((await stateOf(disk)) !== state) throw refused('the disk has changed');
  await rename(disk, newName);
  await syncDirectory(directory);
}

/** An offloaded instance has no disk until Nova has the snapshot from which it is unshelved. */
async function isStale(nova: NovaPaths, disk: string, details: NovaInstance | undefined): Promise<boolean> {
  if (details?.vmState !== 'shelved_offloaded') return false;
  if (details.taskState !== 'spawning') return true;
  const { base } = baseFilesOf(nova, details.image ?? '');
  if ((await findLockHolder(nova, base)) === undefined) return false;
  // The daemon can have a link removed, so that Nova fetches the snapshot again. The lock file stays meanwhile.
  const [ofDisk, ofLock] = await Promise.all([lstat(disk), lstat(lockPathOf(nova, base))]);
  return ofDisk.birthtimeMs <= ofLock.birthtimeMs && !(await exists(base));
}

async function findFreeName(name: string): Promise<string> {
  let path = name;
  for (let number = 2; await exists(path); number += 1) path = `${name}-${number}`;
  return path;
}
