/**
 * Moves a stale disk aside. This is the only operation that touches a disk that the disk writer did not create, so the
 * disk writer queries Nova itself instead of trusting the daemon.
 */
import { lstat, rename } from 'node:fs/promises';
import { syncDirectory, type AbortOptions } from '@quarry/runtime';
import type { NovaApi, NovaInstance, Tokens } from '../nova-api.ts';
import { baseFilesOf, exists, instanceFilesOf, stateOf, type NovaPaths } from './instance-files.ts';
import { findLockHolder, lockPathOf } from './nova-locks.ts';
import { refused } from './disk-writer.ts';

/** See `DiskWriter.setAside`. The caller must serialize calls per instance. */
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
  if ((await stateOf(disk)) !== state) throw refused('the disk changed while it was being checked');
  await rename(disk, newName);
  await syncDirectory(directory);
}

/**
 * An offloaded instance has no valid disk until Nova has downloaded the snapshot to unshelve it from, so any disk that
 * exists before then is stale.
 */
async function isStale(nova: NovaPaths, disk: string, details: NovaInstance | undefined): Promise<boolean> {
  if (details?.vmState !== 'shelved_offloaded') return false;
  if (details.taskState !== 'spawning') return true;
  const { base } = baseFilesOf(nova, details.image ?? '');
  if ((await findLockHolder(nova, base)) === undefined) return false;
  // A download in progress does not prove that the disk is stale. The daemon could have the snapshot's symlink removed,
  // which makes Nova download the snapshot again after it has created a valid disk. The lock file dates from the first
  // download, so only a disk that is no newer than the lock file is stale.
  const [ofDisk, ofLock] = await Promise.all([lstat(disk), lstat(lockPathOf(nova, base))]);
  return ofDisk.birthtimeMs <= ofLock.birthtimeMs && !(await exists(base));
}

async function findFreeName(name: string): Promise<string> {
  let path = name;
  for (let number = 2; await exists(path); number += 1) path = `${name}-${number}`;
  return path;
}
