/**
 * Removes a snapshot's link to its lazy file after a failed unshelve. Nova's retry would otherwise skip the download
 * and read the whole lazy file, which hangs while the daemon is down. For the same reason, the daemon cannot be the one
 * that removes the link.
 *
 * The link stays as long as the attempt's disk does, because a retry then reuses that disk and reads nothing. A marker
 * next to the link survives a restart of the disk writer.
 */
import { lstat, readFile, rm, writeFile } from 'node:fs/promises';
import { lazyInfoPath } from '@quarry/files/protocol';
import type { Clock, Logger } from '@quarry/runtime';
import { tryJson } from '@quarry/runtime/schema';
import * as v from 'valibot';
import { isAnySpawning, isSpawning, removeUnusedLink } from './change-bases.ts';
import { baseFilesOf, exists, ignoreMissing, instanceFilesOf, lazyNameAt, ownDirectoryIn } from './instance-files.ts';
import type { BaseFiles, NovaPaths } from './instance-files.ts';
import { waitWhile } from './wait-while.ts';
import type { Watchers } from './watchers.ts';

const markSchema = v.object({ image: v.string(), instance: v.string() });

interface Unshelve {
  readonly image: string;
  readonly instance: string;
}

const CHECK_MS = 50;
/** Nova touches a base file before it creates a disk on it, and needs the file for less than this long. */
const TOUCHED_MS = 30_000;

export interface IdleLinkDeps {
  readonly nova: NovaPaths;
  readonly clock: Clock;
  readonly logger: Logger;
  readonly watchers: Watchers;
  /** Serializes the changes to an image's files. */
  readonly lock: <T>(image: string, work: () => Promise<T>) => Promise<T>;
}

/** Call this with the image's lock held, before the link replaces Nova's download. */
export async function markIdleLink(deps: IdleLinkDeps, unshelve: Unshelve): Promise<void> {
  await writeFile(baseFilesOf(deps.nova, unshelve.image).idleMark, JSON.stringify(unshelve), { flush: true });
  watch(deps, unshelve.image);
}

/** Resumes watching the link, if an earlier disk writer has marked it. */
export async function resumeIdleLink(deps: IdleLinkDeps, files: BaseFiles): Promise<void> {
  const unshelve = await readMark(files);
  if (unshelve) watch(deps, unshelve.image);
  else await rm(files.idleMark, { force: true });
}

function watch(deps: IdleLinkDeps, image: string): void {
  const { nova, clock, logger, watchers, lock } = deps;
  const files = baseFilesOf(nova, image);
  const touches = new Set<number>();
  const isPending = (): Promise<boolean> =>
    lock(image, async () => {
      const unshelve = await readMark(files);
      if (unshelve && (await isKept(deps, files, unshelve, touches))) return true;
      await rm(files.idleMark, { force: true });
      return false;
    });
  watchers.start(
    async ({ signal }) => void (await waitWhile(clock, isPending, { minPauseMs: CHECK_MS, signal })),
    (error) => logger.error('cannot remove the base file of a failed unshelve', { image, error }),
  );
}

/**
 * Removes the link if the unshelve has failed. Resolves to whether the link still needs watching. `touches` collects the
 * times at which Nova has touched the file, the first of which belongs to the unshelve itself.
 */
async function isKept(
  deps: IdleLinkDeps,
  files: BaseFiles,
  { image, instance }: Unshelve,
  touches: Set<number>,
): Promise<boolean> {
  const { nova, clock, logger } = deps;
  if ((await lazyNameAt(files.part)) !== undefined) return true;
  const lazyName = await lazyNameAt(files.base);
  if (lazyName === undefined) return false;
  const info = await lstat(lazyInfoPath(ownDirectoryIn(nova.baseDirectory), lazyName)).catch(ignoreMissing);
  if (info && info.mtimeMs > (await lstat(files.idleMark)).mtimeMs) touches.add(info.mtimeMs);
  const ofInstance = instanceFilesOf(nova, instance);
  if ((await exists(ofInstance.disk)) || (await isSpawning(ofInstance, clock))) return true;
  const isWanted = touches.size > 1 && (info?.mtimeMs ?? 0) > clock.wallMs() - TOUCHED_MS;
  if (isWanted && (await isAnySpawning(nova, clock))) return true;
  const state = await removeUnusedLink(nova, { image, lazyName });
  if (state === 'removed') logger.info('removed the base file of a failed unshelve', { image, instance });
  return state === 'unused';
}

async function readMark({ idleMark }: BaseFiles): Promise<Unshelve | undefined> {
  return tryJson(markSchema, (await readFile(idleMark, 'utf8').catch(ignoreMissing)) ?? '');
}
