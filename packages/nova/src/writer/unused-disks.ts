/**
 * Watches each prepared disk until Nova has taken it over. Marker files next to the disk survive a restart of the disk
 * writer.
 *
 * 1. If Nova's download of the snapshot fails, the disk must be deleted. Otherwise Nova would reuse it in a later
 *    action, when it is stale. A disk is deleted only if it is unchanged since the disk writer wrote it.
 * 2. Once the snapshot has its final name in `_base`, the disk is never deleted, because Nova would replace a missing
 *    disk with an empty overlay on the base image.
 * 3. A disk that Nova does not rebase is flattened, because Nova's cache manager and migrations do not follow its
 *    backing link. Flattening locks the disk, so it waits until no rebase is expected.
 * 4. A disk that Nova deletes before rebasing it counts as rejected.
 * 5. Until the rebase, the disk is protected from Nova's cache manager. See `keepBacking`.
 */
import { createHash } from 'node:crypto';
import { open, readFile, rename, rm, writeFile, type FileHandle } from 'node:fs/promises';
import type { Abortable, Clock, Logger } from '@quarry/runtime';
import { fromJson } from '@quarry/runtime/schema';
import * as v from 'valibot';
import { findBackingFile, keepBacking, removeUnusedLinks } from './backing-links.ts';
import { baseFilesOf, exists, ignoreMissing, instanceFilesOf, stateOf } from './instance-files.ts';
import type { NovaPaths } from './instance-files.ts';
import type { Rejections } from './rejections.ts';
import { waitWhile } from './wait-while.ts';
import type { Watchers } from './watchers.ts';
import { flatten } from './write-disk.ts';

const markSchema = v.object({
  snapshot: v.string(),
  /** The disk's `stateOf` fingerprint, which stays the same when the disk receives its final name. */
  state: v.string(),
  /**
   * The image of the backing file, and the disk's `headerOf` fingerprint. Both are absent if the disk has no backing
   * file.
   */
  baseImage: v.optional(v.string()),
  header: v.optional(v.string()),
});
type Mark = v.InferOutput<typeof markSchema>;

interface WatchDeps extends Abortable {
  readonly nova: NovaPaths;
  readonly clock: Clock;
  readonly logger: Logger;
  readonly rejections: Rejections;
}

/**
 * Polling options for each of Nova's steps. The timeout is needed because a killed Nova never finishes or deletes its
 * download.
 */
const STEP = { minPauseMs: 200, timeoutMs: 15 * 60_000 };
const MAX_FLATTEN_ATTEMPTS = 4;
/**
 * In a qcow2 file created by the disk writer, the header extensions and the backing file name are between these
 * offsets.
 */
const EXTENSIONS = { from: 104, to: 4096 };

export interface UnusedDisks {
  /** Writes the marker for an instance's disk. Call this when the disk is complete but still has its temporary name. */
  mark(instance: string, images: { readonly snapshot: string; readonly baseImage: string | undefined }): Promise<void>;
  /**
   * Applies the rules at the top of this file to the instance's disk, and then deletes the markers. `service` is the
   * nova-compute process against which a rejection would count.
   */
  watch(instance: string, service?: string): void;
  /** Returns the snapshot that the instance's disk was prepared from, or undefined unless the disk is still unused. */
  snapshotOf(instance: string): Promise<string | undefined>;
}

export function createUnusedDisks(
  nova: NovaPaths,
  { watchers, ...base }: Omit<WatchDeps, 'nova' | 'signal'> & { readonly watchers: Watchers },
): UnusedDisks {
  return {
    async mark(instance, images) {
      const { unfinished, unusedMark } = instanceFilesOf(nova, instance);
      const header = images.baseImage === undefined ? undefined : await headerOf(unfinished);
      const state = await stateOf(unfinished);
      await writeFile(unusedMark, JSON.stringify({ ...images, state, header }), { flush: true });
    },
    watch: (instance, service) =>
      watchers.start(
        ({ signal }) => follow({ ...base, nova, signal }, instance, service),
        (error) => base.logger.error('cannot clean up an unused disk', { instance, error }),
      ),
    snapshotOf: async (instance) => (await findUntouched(nova, instance))?.snapshot,
  };
}

async function follow(deps: WatchDeps, instance: string, service: string | undefined): Promise<void> {
  const { nova, logger, rejections } = deps;
  const { disk } = instanceFilesOf(nova, instance);
  const mark = await findUntouched(nova, instance);
  // The open file shows whether Nova rebased the disk, even if the instance is deleted between two polls.
  await using file = mark?.header === undefined ? undefined : await open(disk, 'r').catch(ignoreMissing);
  await using _backing = await guardBacking(deps, instance);
  await followDownload(deps, instance);
  await followRebase(deps, instance);
  if (!mark || !file) return;
  if (mark.header !== (await headerOfFile(file))) return await rejections.noteAccepted({ isDisk: true });
  if (service === undefined || (await exists(disk)) || (await stageOf(nova, mark.snapshot)) !== 'accepted') return;
  logger.warn('Nova deleted a prepared disk without using it', { instance, image: mark.snapshot });
  await rejections.add(mark.snapshot, service, { isDisk: true });
}

async function guardBacking({ nova, logger }: WatchDeps, instance: string): Promise<AsyncDisposable | undefined> {
  const files = instanceFilesOf(nova, instance);
  const { snapshot, baseImage } = (await readMark(files.unusedMark)) ?? (await readMark(files.placedMark)) ?? {};
  if (snapshot === undefined || baseImage === undefined) return undefined;
  return keepBacking(
    files,
    { base: baseFilesOf(nova, baseImage).base, spare: baseFilesOf(nova, snapshot).base },
    logger,
  );
}

async function followDownload({ nova, clock, logger, signal }: WatchDeps, instance: string): Promise<void> {
  const { disk, unusedMark, placedMark } = instanceFilesOf(nova, instance);
  const image = (await findUntouched(nova, instance))?.snapshot;
  if (image !== undefined) {
    await waitWhile(clock, async () => (await stageOf(nova, image)) === 'downloading', { ...STEP, signal });
    // Nova can start another attempt at any time, so check the download again immediately before deleting the disk.
    const hasFailed = async (): Promise<boolean> => (await stageOf(nova, image)) === 'failed';
    if ((await hasFailed()) && (await findUntouched(nova, instance)) && (await hasFailed())) {
      await rm(disk, { force: true });
      logger.warn("deleted a prepared disk because Nova's download failed", { instance, image });
    }
  }
  await rename(unusedMark, placedMark).catch(ignoreMissing);
}

async function followRebase({ nova, clock, logger, signal }: WatchDeps, instance: string): Promise<void> {
  const { disk, placedMark } = instanceFilesOf(nova, instance);
  const { header } = (await readMark(placedMark)) ?? {};
  const isPending = async (): Promise<boolean> => header !== undefined && header === (await headerOf(disk));
  for (let attempts = 0; await isPending(); attempts += 1) {
    if (attempts === MAX_FLATTEN_ATTEMPTS) throw new Error("qemu-img failed to remove the disk's backing file");
    if (await waitWhile(clock, isPending, { ...STEP, signal })) break;
    logger.warn('Nova did not rebase a prepared disk, so the disk writer is removing its backing file', { instance });
    const flattening = findBackingFile(nova, instance).then((backing) => flatten(disk, backing, { signal }));
    await flattening.catch((error: unknown) =>
      logger.warn('cannot remove the backing file of a prepared disk', { instance, error }),
    );
  }
  await removeUnusedLinks(instanceFilesOf(nova, instance));
  // If the marker now belongs to a later disk, leave it to that disk's watcher.
  if ((await readMark(placedMark))?.header === header) await rm(placedMark, { force: true });
}

async function stageOf(nova: NovaPaths, snapshot: string): Promise<'downloading' | 'accepted' | 'failed'> {
  const { part, converted, base } = baseFilesOf(nova, snapshot);
  // Check the names in the order in which Nova renames the file, so that a concurrent rename does not look like a
  // failure.
  if ((await exists(part)) || (await exists(converted))) return 'downloading';
  return (await exists(base)) ? 'accepted' : 'failed';
}

/** Returns the marker of a disk that is unchanged since it was written and whose snapshot Nova has not accepted yet. */
async function findUntouched(nova: NovaPaths, instance: string): Promise<Mark | undefined> {
  const { disk, unusedMark } = instanceFilesOf(nova, instance);
  const mark = await readMark(unusedMark);
  return mark && mark.state === (await stateOf(disk)) ? mark : undefined;
}

/**
 * Returns undefined for an incomplete marker. A power failure can leave one, but only before the disk has its final
 * name.
 */
function readMark(path: string): Promise<Mark | undefined> {
  return readFile(path, 'utf8')
    .then(fromJson(markSchema))
    .catch(() => undefined); // never touch a disk without a valid marker
}

/**
 * Returns a fingerprint that changes when the disk is replaced or rebased, but not when it is resized or written to.
 * Even a rebase onto the same backing file changes it, because qemu-img adds its feature name table. Returns undefined
 * if the disk does not exist.
 */
async function headerOf(disk: string): Promise<string | undefined> {
  await using file = await open(disk, 'r').catch(ignoreMissing);
  return file && (await headerOfFile(file));
}

async function headerOfFile(file: FileHandle): Promise<string> {
  const { buffer } = await file.read({
    buffer: Buffer.alloc(EXTENSIONS.to - EXTENSIONS.from),
    position: EXTENSIONS.from,
  });
  const { ino } = await file.stat({ bigint: true });
  return `${ino} ${createHash('sha256').update(buffer).digest('hex')}`;
}
