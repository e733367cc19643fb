/** Handles downloads of kernels and ramdisks, which Nova also stores in `_base` but does not convert. */
import { createReadStream } from 'node:fs';
import { lstat, readdir, rename, rm, writeFile } from 'node:fs/promises';
import { basename, dirname } from 'node:path';
import { syncDirectory, type Clock } from '@quarry/runtime';
import { FILE_MODE, ignoreMissing, instanceFilesOf, listInstances, readDiskInfo, SPAWN_MS } from './instance-files.ts';
import type { BaseFiles, NovaPaths } from './instance-files.ts';
import { WriterError } from './disk-writer.ts';

/** For an instance without a kernel, the first file appears within this time after its directory is created. */
const FIRST_FILE_MS = 250;

/**
 * Whether Nova may be downloading a kernel or a ramdisk, for which it takes the same kind of lock as for a disk image.
 * Nova fetches these first, so the instance's directory has no other files yet and `disk.info` does not list a root
 * disk.
 */
export async function mayFetchKernel(nova: NovaPaths, clock: Clock): Promise<boolean> {
  if (!(await hasEmptyInstance(nova, clock))) return false;
  await clock.sleep(FIRST_FILE_MS);
  return await hasEmptyInstance(nova, clock);
}

async function hasEmptyInstance(nova: NovaPaths, clock: Clock): Promise<boolean> {
  const checks = (await listInstances(nova)).map(async (instance) => {
    const files = instanceFilesOf(nova, instance);
    if ((await readdir(files.directory)).some((name) => name !== 'kernel' && name !== 'disk.info')) return false;
    const isFresh = (await lstat(files.directory)).mtimeMs > clock.wallMs() - SPAWN_MS;
    return isFresh && (await readDiskInfo(files)) === undefined;
  });
  // Ignore errors, because Nova may delete an instance during the check.
  return (await Promise.all(checks.map((found) => found.catch(() => false)))).includes(true);
}

/**
 * Whether Nova has opened the base file itself for its download, as it does only for a kernel or a ramdisk. That can
 * come as a surprise, because in a rescue or a resize the instance's directory is not empty.
 */
export async function hasOpenedKernel({ base }: BaseFiles): Promise<boolean> {
  return (await lstat(base).catch(ignoreMissing))?.size === 0;
}

/**
 * Replaces Nova's empty kernel or ramdisk with a copy of the `unfinished` file. If that fails, the empty file is
 * deleted, so that Nova fails even if a proxy turns the aborted download into an empty response.
 * @throws WriterError WRITER_NO_DOWNLOAD unless the image is raw, because Nova would not have converted it
 */
export async function placeKernel(files: BaseFiles, diskFormat: string | undefined): Promise<void> {
  const { base, part, unfinished } = files;
  try {
    if (diskFormat !== 'raw')
      throw new WriterError('WRITER_NO_DOWNLOAD', `Nova is using ${basename(base)} as a kernel or a ramdisk`);
    // A link to a lazy file would not do, because Nova's `cp -r` copies the link itself.
    await rm(part, { force: true });
    await writeFile(part, createReadStream(unfinished), { mode: FILE_MODE, flush: true });
    await rename(part, base);
  } catch (error) {
    await rm(base, { force: true });
    await rm(part, { force: true });
    throw error;
  }
  await syncDirectory(dirname(base));
}
