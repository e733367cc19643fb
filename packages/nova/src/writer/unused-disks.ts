/**
 * Watches a disk that the writer has written until Nova has taken it over. Marks beside the disk survive the writer.
 *
 * 1. If Nova's download of the snapshot fails, the disk must go: Nova would keep it for a later action, when it is out
 *    of date. Only a disk that is exactly as the writer wrote it is deleted.
 * 2. Once the snapshot has its name in `_base`, the disk is never deleted. Nova would replace a missing disk with an
 *    empty one on the base image.
 * 3. The user chooses the base image that a snapshot names, and only Nova's rebase corrects that choice. A migration
 *    would fill that base file with another image. So a disk that Nova does not rebase loses its backing file.
 */
import { createHash } from 'node:crypto';
import { open, readFile, rename, rm, writeFile } from 'node:fs/promises';
import type { Abortable, Clock, Logger } from '@quarry/runtime';
import { fromJson } from '@quarry/runtime/schema';
import * as v from 'valibot';
import { baseFilesOf, exists, ignoreMissing, instanceFilesOf, stateOf } from './instance-files.ts';
import type { NovaPaths } from './instance-files.ts';
import { waitWhile } from './wait-while.ts';
import { flatten } from './write-disk.ts';

const markSchema = v.object({
  snapshot: v.string(),
  /** The state of the disk, which a new name does not change. */
  state: v.string(),
  /** The image of the backing file, and `headerOf` the disk. Both are missing if it has no backing file. */
  baseImage: v.optional(v.string()),
  header: v.optional(v.string()),
});
type Mark = v.InferOutput<typeof markSchema>;

interface WatchDeps extends Abortable {
  readonly nova: NovaPaths;
  readonly clock: Clock;
  readonly logger: Logger;
}

/** How to wait for each step of Nova. A killed Nova never finishes or deletes its download. */
const STEP = { minPauseMs: 200, timeoutMs: 15 * 60_000 };
const MAX_FLATTEN_ATTEMPTS = 4;
/** In a qcow2 file of the writer, the extensions and the name of the backing file lie between these offsets. */
const EXTENSIONS = { from: 104, to: 4096 };

export interface UnusedDisks {
  /** Marks the disk of an instance while its complete file still has the unfinished name. */
  mark(instance: string, images: { readonly snapshot: string; readonly baseImage: string | undefined }): Promise<void>;
  /** Does the steps above, and deletes the marks. */
  watch(instance: string): void;
  /** The snapshot of the instance's disk. Undefined unless the disk is unused. */
  snapshotOf(instance: string): Promise<string | undefined>;
  close(): Promise<void>;
}

export function createUnusedDisks(nova: NovaPaths, base: Pick<WatchDeps, 'clock' | 'logger'>): UnusedDisks {
  const closing = new AbortController();
  const deps = { ...base, nova, signal: closing.signal };
  const watching = new Set<Promise<void>>();
  return {
    async mark(instance, images) {
      const { unfinished, unusedMark } = instanceFilesOf(nova, instance);
      const header = images.baseImage === undefined ? undefined : await headerOf(unfinished);
      const state = await stateOf(unfinished);
      await writeFile(unusedMark, JSON.stringify({ ...images, state, header }), { flush: true });
    },
    watch(instance) {
      const watched = followDownload(deps, instance)
        .then(() => followRebase(deps, instance))
        .catch((error: unknown) => {
          if (!closing.signal.aborted) base.logger.error('cannot clean up an unused disk', { instance, error });
        })
        .finally(() => watching.delete(watched));
      watching.add(watched);
    },
    snapshotOf: async (instance) => (await findUntouched(nova, instance))?.snapshot,
    async close() {
      closing.abort(new Error('the writer stops'));
      await Promise.all(watching);
    },
  };
}

async function followDownload({ nova, clock, logger, signal }: WatchDeps, instance: string): Promise<void> {
  const { disk, unusedMark, placedMark } = instanceFilesOf(nova, instance);
  const image = (await findUntouched(nova, instance))?.snapshot;
  if (image !== undefined) {
    await waitWhile(clock, async () => (await stageOf(nova, image)) === 'downloading', { ...STEP, signal });
    // Nova may begin another attempt at any time, so its download is examined again right before the deletion.
    const hasFailed = async (): Promise<boolean> => (await stageOf(nova, image)) === 'failed';
    if ((await hasFailed()) && (await findUntouched(nova, instance)) && (await hasFailed())) {
      await rm(disk, { force: true });
      logger.warn('deleted a prepared disk, because the download of Nova has failed', { instance, image });
    }
  }
  await rename(unusedMark, placedMark).catch(ignoreMissing);
}

async function followRebase({ nova, clock, logger, signal }: WatchDeps, instance: string): Promise<void> {
  const { disk, placedMark } = instanceFilesOf(nova, instance);
  const { header, baseImage = '' } = (await readMark(placedMark)) ?? {};
  const isPending = async (): Promise<boolean> => header !== undefined && header === (await headerOf(disk));
  for (let attempts = 0; await isPending(); attempts += 1) {
    if (attempts === MAX_FLATTEN_ATTEMPTS) throw new Error('qemu-img does not remove its backing file');
    if (await waitWhile(clock, isPending, { ...STEP, signal })) break;
    logger.warn('Nova has not rebased a prepared disk, so the writer removes its backing file', { instance });
    const flattening = flatten(disk, baseFilesOf(nova, baseImage).base, { signal });
    await flattening.catch((error: unknown) => logger.warn('cannot remove the backing file', { instance, error }));
  }
  // The mark of a later disk has its own watcher.
  if ((await readMark(placedMark))?.header === header) await rm(placedMark, { force: true });
}

async function stageOf(nova: NovaPaths, snapshot: string): Promise<'downloading' | 'accepted' | 'failed'> {
  const { part, converted, base } = baseFilesOf(nova, snapshot);
  // In the order in which Nova renames them.
  if ((await exists(part)) || (await exists(converted))) return 'downloading';
  return (await exists(base)) ? 'accepted' : 'failed';
}

/** The mark of a disk that is as the writer wrote it, and whose snapshot Nova has not accepted yet. */
async function findUntouched(nova: NovaPaths, instance: string): Promise<Mark | undefined> {
  const { disk, unusedMark } = instanceFilesOf(nova, instance);
  const mark = await readMark(unusedMark);
  return mark && mark.state === (await stateOf(disk)) ? mark : undefined;
}

/** A power cut may leave an incomplete mark, but then no disk. */
function readMark(path: string): Promise<Mark | undefined> {
  return readFile(path, 'utf8')
    .then(fromJson(markSchema))
    .catch(() => undefined); // a disk without a valid mark is left alone
}

/**
 * Changes when the disk is replaced or rebased, but not when it is resized or gets data. A rebase to the same backing
 * file also changes it, because qemu-img adds its table of feature names. Undefined if there is no disk.
 */
async function headerOf(disk: string): Promise<string | undefined> {
  await using file = await open(disk, 'r').catch(ignoreMissing);
  if (!file) return undefined;
  const { buffer } = await file.read({
    buffer: Buffer.alloc(EXTENSIONS.to - EXTENSIONS.from),
    position: EXTENSIONS.from,
  });
  const { ino } = await file.stat({ bigint: true });
  return `${ino} ${createHash('sha256').update(buffer).digest('hex')}`;
}
