/** The disk writer's operations that modify `_base` while Nova is not waiting for a download. */
import { lstat, rename, rm } from 'node:fs/promises';
import type { LinkState } from '@quarry/files';
import { syncDirectory } from '@quarry/runtime';
import type { AbortOptions, Clock } from '@quarry/runtime';
import { baseFilesOf, exists, findInstancesOn, ignoreMissing, instanceFilesOf } from './instance-files.ts';
import { lazyNameAt, listInstances, SPAWN_MS, type BaseFiles } from './instance-files.ts';
import type { InstanceFiles, NovaPaths } from './instance-files.ts';
import { withNovaLock } from './nova-locks.ts';
import { refused, type BaseFile, type LazyLink, type LinkReplacement } from './disk-writer.ts';
import { takeFile } from './take-file.ts';

/** See `DiskWriter.addBase`. The caller must serialize all operations in this module per image. */
export async function addBase(nova: NovaPaths, clock: Clock, file: BaseFile, options: AbortOptions): Promise<boolean> {
  const { base, unfinished } = baseFilesOf(nova, file.image);
  const renameIfMissing = async (): Promise<boolean> => {
    if (await exists(base)) return false;
    await rename(unfinished, base);
    await syncDirectory(nova.baseDirectory);
    return true;
  };
  try {
    await takeFile(nova, clock, file, options);
    return (await withNovaLock(nova, base, renameIfMissing)) ?? false;
  } finally {
    await rm(unfinished, { force: true });
  }
}

/** See `DiskWriter.replaceLink`. */
export async function replaceLink(nova: NovaPaths, clock: Clock, replacement: LinkReplacement): Promise<boolean> {
  const files = baseFilesOf(nova, replacement.image);
  const stage = await stageOf(files, replacement);
  if (stage === 'downloading') throw refused('Nova has not accepted the base file yet');
  if (stage === 'missing') return false;
  try {
    await takeFile(nova, clock, { ...replacement, isLazy: false }, {});
    // This race is harmless: if Nova deletes the link after the check, the rename restores the same base file, and Nova
    // deletes it again later.
    if ((await lazyNameAt(files.base)) === replacement.lazyName) await rename(files.unfinished, files.base);
  } finally {
    await rm(files.unfinished, { force: true });
  }
  await syncDirectory(nova.baseDirectory);
  return true;
}

/** See `DiskWriter.checkLink`. */
export async function checkLink(
  nova: NovaPaths,
  clock: Clock,
  link: LazyLink & { readonly mayRemove: boolean },
): Promise<LinkState> {
  const files = baseFilesOf(nova, link.image);
  const stage = await stageOf(files, link);
  if (stage !== 'accepted') return stage === 'missing' ? 'missing' : 'unused';
  if (await isUsed(nova, files)) return 'used';
  // Keep the link while any instance is spawning, because Nova reads a base file without holding its lock before it
  // creates a disk on it.
  if (!link.mayRemove || (await isAnySpawning(nova, clock))) return 'unused';
  return await removeUnusedLink(nova, link);
}

/** Removes the link to a lazy file unless a disk is backed by it. Resolves to `unused` while Nova holds its lock. */
export async function removeUnusedLink(nova: NovaPaths, { image, lazyName }: LazyLink): Promise<LinkState> {
  const files = baseFilesOf(nova, image);
  const removeUnlessUsed = async (): Promise<LinkState> => {
    if (await isUsed(nova, files)) return 'used';
    if ((await lazyNameAt(files.base)) !== lazyName) return 'missing';
    await rm(files.base, { force: true });
    await syncDirectory(nova.baseDirectory);
    return 'removed';
  };
  return (await withNovaLock(nova, files.base, removeUnlessUsed)) ?? 'unused';
}

async function isUsed(nova: NovaPaths, { base }: BaseFiles): Promise<boolean> {
  return (await findInstancesOn(nova, base, { countsUnreadable: true })).length > 0;
}

/**
 * Locates the link by checking its two names in the order in which Nova renames it, so that a concurrent rename cannot
 * hide it.
 */
async function stageOf(files: BaseFiles, { lazyName }: LazyLink): Promise<'downloading' | 'accepted' | 'missing'> {
  if ((await lazyNameAt(files.part)) === lazyName) return 'downloading';
  return (await lazyNameAt(files.base)) === lazyName ? 'accepted' : 'missing';
}

/** Whether Nova is currently creating the disks of any instance. */
export async function isAnySpawning(nova: NovaPaths, clock: Clock): Promise<boolean> {
  for (const instance of await listInstances(nova))
    if (await isSpawning(instanceFilesOf(nova, instance), clock)) return true;
  return false;
}

export async function isSpawning({ directory, consoleLog }: InstanceFiles, clock: Clock): Promise<boolean> {
  const changedAtMs = (await lstat(directory).catch(ignoreMissing))?.mtimeMs ?? 0;
  return changedAtMs > clock.wallMs() - SPAWN_MS && !(await exists(consoleLog));
}
