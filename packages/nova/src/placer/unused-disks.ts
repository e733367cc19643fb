/**
 * Disks that the placer has written before Nova has accepted their snapshot. If Nova's download fails, such a disk must
 * go: Nova would keep it for a later action, when it is out of date.
 *
 * Once the snapshot has its name in `_base`, the disk belongs to Nova and is never deleted. Nova would replace a
 * missing disk with an empty one on the original image.
 *
 * The user chooses the original image that a snapshot names, and only Nova's rebase corrects that choice. A migration
 * would fill that base file with another image. So a disk that Nova does not rebase loses its backing file.
 *
 * A mark beside the disk survives the placer. It has the state of the disk, and only a disk with this state is ever
 * deleted. Nova's rebase writes the header before any guest runs, so such a disk has only data of the snapshot.
 */
import { execFile } from 'node:child_process';
import { readFile, rm, writeFile } from 'node:fs/promises';
import { promisify } from 'node:util';
import type { Clock, Logger } from '@quarry/runtime';
import { fromJson } from '@quarry/runtime/schema';
import * as v from 'valibot';
import { baseFilesOf, exists, instanceFilesOf, stateOf } from './instance-files.ts';
import type { NovaConfig } from './nova-config.ts';
import { refused } from './placer.ts';

const markSchema = v.object({
  snapshot: v.string(),
  /** The state of the disk, which a new name does not change. */
  state: v.string(),
  /** Whether the snapshot has had its name in `_base`. */
  isAccepted: v.optional(v.boolean()),
});
type Mark = v.InferOutput<typeof markSchema>;

const CHECK_MS = 200;
/** Maximum time to wait for Nova's rebase. A killed Nova never finishes or deletes its download. */
const WATCH_MS = 15 * 60_000;

export type UnusedDisks = ReturnType<typeof createUnusedDisks>;

export function createUnusedDisks(
  nova: NovaConfig,
  { clock, logger }: { readonly clock: Clock; readonly logger: Logger },
) {
  const closing = new AbortController();
  const watching = new Set<Promise<void>>();
  const markOf = (instance: string): string => `${instanceFilesOf(nova, instance).disk}.quarry-unused`;

  /** The mark of a disk that is as the placer wrote it. A power cut may leave an incomplete mark. */
  const findMark = async (instance: string): Promise<Mark | undefined> => {
    const mark = await readFile(markOf(instance), 'utf8')
      .then(fromJson(markSchema))
      .catch(() => undefined);
    return mark && mark.state === (await stateOf(instanceFilesOf(nova, instance).disk)) ? mark : undefined;
  };

  const writeMark = (instance: string, mark: Mark): Promise<void> => writeFile(markOf(instance), JSON.stringify(mark));

  const stageOf = async (snapshot: string): Promise<'downloading' | 'accepted' | 'failed'> => {
    const { part, converted, base } = baseFilesOf(nova, snapshot);
    // In the order in which Nova renames them.
    if ((await exists(part)) || (await exists(converted))) return 'downloading';
    return (await exists(base)) ? 'accepted' : 'failed';
  };

  const follow = async (instance: string): Promise<void> => {
    const { disk } = instanceFilesOf(nova, instance);
    const endMs = clock.now() + WATCH_MS;
    for (let mark = await findMark(instance); mark; mark = await findMark(instance)) {
      const { snapshot: image, isAccepted } = mark;
      const stage = isAccepted ? 'accepted' : await stageOf(image);
      if (stage === 'accepted' && !isAccepted) await writeMark(instance, { ...mark, isAccepted: true });
      if (stage === 'failed' && (await findMark(instance)) && (await stageOf(image)) === 'failed') {
        await rm(disk, { force: true });
        logger.warn('deleted a prepared disk, because the download of Nova has failed', { instance, image });
      } else if (clock.now() >= endMs) {
        await promisify(execFile)('qemu-img', ['rebase', '-f', 'qcow2', '-b', '', disk], { signal: closing.signal });
        logger.warn('removed the backing file of a prepared disk, because Nova has not rebased it', {
          instance,
          image,
        });
        break;
      } else await clock.sleep(CHECK_MS, closing);
    }
    await rm(markOf(instance), { force: true });
  };

  return {
    /** Marks the disk of an instance while its complete file still has the unfinished name. */
    async mark(instance: string, snapshot: string): Promise<void> {
      const state = await stateOf(instanceFilesOf(nova, instance).unfinished);
      if (state === undefined) throw refused('Nova has deleted the directory of the instance');
      await writeMark(instance, { snapshot, state });
    },
    /** Deletes the mark when Nova has rebased the disk, and also the disk if Nova's download has failed. */
    watch(instance: string): void {
      const watched = follow(instance)
        .catch((error: unknown) => {
          if (!closing.signal.aborted) logger.error('cannot clean up an unused disk', { instance, error });
        })
        .finally(() => watching.delete(watched));
      watching.add(watched);
    },
    /** The snapshot of the instance's disk. Undefined unless the disk is unused. */
    snapshotOf: async (instance: string): Promise<string | undefined> => (await findMark(instance))?.snapshot,
    async close(): Promise<void> {
      closing.abort(new Error('the placer stops'));
      await Promise.all(watching);
    },
  };
}
