/** The only call that changes a disk which the placer has not written. So the placer asks Nova itself. */
import { rename } from 'node:fs/promises';
import { syncDirectory, type AbortOptions } from '@quarry/runtime';
import type { NovaApi, NovaInstance, Tokens } from '../nova-api.ts';
import { baseFilesOf, exists, instanceFilesOf, stateOf, type NovaPaths } from './instance-files.ts';
import { findLockHolder } from './nova-locks.ts';
import { refused } from './placer.ts';

/** See `Placer.setAside`. The caller runs one call for an instance at a time. */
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
  if (!(await needsNoDisk(nova, details))) throw refused('Nova may be using the disk');
  if ((await stateOf(disk)) !== state) throw refused('the disk has changed');
  await rename(disk, newName);
  await syncDirectory(directory);
}

/** An offloaded instance has no disk until Nova has the snapshot from which it is unshelved. */
async function needsNoDisk(nova: NovaPaths, details: NovaInstance | undefined): Promise<boolean> {
  if (details?.vmState !== 'shelved_offloaded') return false;
  if (details.taskState !== 'spawning') return true;
  // A missing file alone proves nothing, because the daemon can have a link removed.
  const { base } = baseFilesOf(nova, details.image ?? '');
  return (await findLockHolder(nova, base)) !== undefined && !(await exists(base));
}

async function findFreeName(name: string): Promise<string> {
  let path = name;
  for (let number = 2; await exists(path); number += 1) path = `${name}-${number}`;
  return path;
}
