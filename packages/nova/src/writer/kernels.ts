/** Detects downloads of kernels and ramdisks, which Nova also stores in `_base` but does not convert. */
import { lstat, readdir, rm } from 'node:fs/promises';
import { basename } from 'node:path';
import type { Clock } from '@quarry/runtime';
import { ignoreMissing, instanceFilesOf, listInstances, readDiskInfo, SPAWN_MS } from './instance-files.ts';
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
 * Aborts the preparation if Nova turns out to be downloading the kernel of a rescue image. Nova writes such a kernel
 * directly to its final name in `_base`. The empty file is deleted, so that Nova fails even if a proxy turns the
 * aborted download into an empty response.
 */
export async function refuseKernel({ base }: BaseFiles): Promise<void> {
  if ((await lstat(base).catch(ignoreMissing))?.size !== 0) return;
  await rm(base, { force: true });
  throw new WriterError('WRITER_NO_DOWNLOAD', `Nova is using ${basename(base)} as a kernel or a ramdisk`);
}
