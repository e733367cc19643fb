/** Nova keeps kernels and ramdisks in `_base` too, and does not convert them. */
import { lstat, readdir, rm } from 'node:fs/promises';
import { basename } from 'node:path';
import type { Clock } from '@quarry/runtime';
import { ignoreMissing, instanceFilesOf, listInstances, readDiskInfo, SPAWN_MS } from './instance-files.ts';
import type { BaseFiles, NovaPaths } from './instance-files.ts';
import { WriterError } from './disk-writer.ts';

/** An instance without a kernel has its first file this long after its directory. */
const FIRST_FILE_MS = 250;

/**
 * Nova holds the same lock for a kernel or a ramdisk, which it keeps as they are. It fetches them first, so the
 * directory of that instance has no other file yet, and `disk.info` does not name a root disk.
 */
export async function mayFetchKernel(nova: NovaPaths, clock: Clock): Promise<boolean> {
  if (!(await hasEmptyInstance(nova, clock))) return false;
  await clock.sleep(FIRST_FILE_MS);
  return await hasEmptyInstance(nova, clock);
}

async function hasEmptyInstance(nova: NovaPaths, clock: Clock): Promise<boolean> {
  const looking = (await listInstances(nova)).map(async (instance) => {
    const files = instanceFilesOf(nova, instance);
    if ((await readdir(files.directory)).some((name) => name !== 'kernel' && name !== 'disk.info')) return false;
    const isFresh = (await lstat(files.directory)).mtimeMs > clock.wallMs() - SPAWN_MS;
    return isFresh && (await readDiskInfo(files)) === undefined;
  });
  // Nova may delete an instance meanwhile.
  return (await Promise.all(looking.map((found) => found.catch(() => false)))).includes(true);
}

/**
 * Nova writes the kernel of a rescue image straight to its name in `_base`. Without that file Nova fails, also if a
 * proxy turns the broken download into an empty one.
 */
export async function refuseKernel({ base }: BaseFiles): Promise<void> {
  if ((await lstat(base).catch(ignoreMissing))?.size !== 0) return;
  await rm(base, { force: true });
  throw new WriterError('WRITER_NO_DOWNLOAD', `Nova uses ${basename(base)} as a kernel or a ramdisk`);
}
