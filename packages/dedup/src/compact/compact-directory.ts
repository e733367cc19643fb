/**
 * Implements `quarry compact`, which deduplicates identical blocks across the files in the Glance store. The file
 * system does the sharing, so Glance can read the files without Quarry.
 */
import type { BigIntStats } from 'node:fs';
import { constants, lstat, open, readdir, statfs } from 'node:fs/promises';
import { join } from 'node:path';
import { createRateLimit, errorCode, sumBy, type Abortable, type Clock } from '@quarry/runtime';
import { hasReflinks } from '@quarry/runtime/linux';
import type { Progressing } from '../progress.ts';
import { BLOCK_BYTES, stampOf } from './block-files.ts';
import { becomeOwner, findUnsupportedReason, lockForWriting, unusableError } from './check-directory.ts';
import { CompactError } from './compact-error.ts';
import { compactFiles, isDiskFull, type CompactCounts } from './compact-files.ts';
import { loadState, saveState, type ListedFile } from './compact-state.ts';
import { keepHeapSmall } from './keep-heap-small.ts';
import { openSandboxedFiles } from './sandboxed-files.ts';

export interface CompactOptions extends Abortable, Progressing {
  readonly bytesPerSecond: number;
  readonly isDryRun: boolean;
}

export interface CompactReport extends Readonly<CompactCounts> {
  readonly isDryRun: boolean;
  readonly isStopped: boolean;
  /** Total number of files. `earlierFiles` is the number that previous runs have already finished. */
  readonly files: number;
  readonly earlierFiles: number;
  /** Total size of all files, which is the space that a restore needs because backups do not preserve block sharing. */
  readonly restoreBytes: number;
  /** Used and total space of the entire file system after the run. */
  readonly usedBytes: number;
  readonly totalBytes: number;
}

/** The state file is stored next to the images, so that scheduled and manual runs share it. Glance ignores it. */
const STATE_FILE = '.quarry-index';

/**
 * Compacts `directory`, which must be an absolute path. If the process is running as root, it switches to the user who
 * owns the images.
 * @throws CompactError; system errors with their `code`
 */
export async function compactDirectory(
  clock: Clock,
  directory: string,
  options: CompactOptions,
): Promise<CompactReport> {
  const { isDryRun, bytesPerSecond, signal } = options;
  await using handle = await open(directory, constants.O_DIRECTORY).catch((error: unknown) => {
    if (errorCode(error) !== 'EACCES') throw error;
    throw unusableError(
      directory,
      'you do not have permission to read it. Run this command as the owner of the images, or as root',
    );
  });
  const unsupportedReason = findUnsupportedReason((await statfs(directory)).type, () => hasReflinks(handle.fd));
  if (unsupportedReason) throw unusableError(directory, unsupportedReason);
  const all = await listFiles(directory);
  const byOwner = [...Map.groupBy(all, ({ stats }) => stats.uid).values()];
  const [own = [], ...foreign] = byOwner.sort((a, b) => b.length - a.length);
  const ofDirectory = await handle.stat();
  const { uid, gid } = own[0]?.stats ?? ofDirectory;
  await becomeOwner(directory, Number(uid), [Number(gid), ofDirectory.gid]);
  if (!isDryRun) await lockForWriting(directory, handle.fd);

  keepHeapSmall();
  const statePath = join(directory, STATE_FILE);
  const state = await loadState(statePath, own);
  const earlierFiles = [...state.files.values()].filter(({ doneBlocks, blocks }) => doneBlocks >= blocks).length;
  await using disk = openSandboxedFiles(directory);
  const limit = createRateLimit(clock, bytesPerSecond);
  const deps = isDryRun
    ? { limit, disk: { ...disk, share: async () => 0 }, save: async () => {} }
    : { limit, disk, save: () => saveState(statePath, state) };
  const counts = await compactFiles(deps, state, options).catch((error: unknown) => {
    if (!isDiskFull(error)) throw error;
    const message = `${directory} is too full to record shared blocks. No images were damaged. Free 500 MiB and try again`;
    throw new CompactError('COMPACT_DISK_FULL', message, { cause: error });
  });
  for (const { name, stats } of foreign.flat())
    counts.failures.push({ name, message: `it belongs to user ${stats.uid}, but most images belong to user ${uid}` });

  const { blocks, bfree, bsize } = await statfs(directory);
  return {
    ...counts,
    isDryRun,
    isStopped: signal.aborted,
    files: all.length,
    earlierFiles,
    restoreBytes: sumBy(await listFiles(directory), ({ bytes }) => bytes),
    usedBytes: (blocks - bfree) * bsize,
    totalBytes: blocks * bsize,
  };
}

/**
 * Lists the regular files that are at least one block long, oldest first. Skips dotfiles, and lists hard-linked files
 * only once.
 */
async function listFiles(directory: string): Promise<(ListedFile & { readonly stats: BigIntStats })[]> {
  const byInode = new Map<bigint, ListedFile & { readonly stats: BigIntStats }>();
  for (const name of await readdir(directory)) {
    if (name.startsWith('.')) continue;
    const stats = await lstat(join(directory, name), { bigint: true }).catch((error: unknown) => {
      if (errorCode(error) !== 'ENOENT') throw error;
    });
    if (stats?.isFile() && stats.size >= BLOCK_BYTES)
      byInode.set(stats.ino, { name, stamp: stampOf(stats), bytes: Number(stats.size), stats });
  }
  return [...byInode.values()].sort((a, b) => Number(a.stats.mtimeNs - b.stats.mtimeNs));
}
