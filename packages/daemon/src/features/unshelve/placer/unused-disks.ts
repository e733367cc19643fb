/**
 * Disks that the placer has written and Nova has not used yet. If the unshelve fails, such a disk must go: Nova would
 * keep it for a later action, when it is out of date.
 *
 * A mark beside the disk survives the placer. It has the digest of the disk, and only a disk with this digest is ever
 * deleted. Such a disk contains no data.
 */
import { createHash } from 'node:crypto';
import { createReadStream } from 'node:fs';
import { readFile, rm, writeFile } from 'node:fs/promises';
import type { Clock, Logger } from '@quarry/runtime';
import { baseFilesOf, exists, instanceFilesOf, stateOf } from './instance-files.ts';
import type { NovaConfig } from './nova-config.ts';

interface Mark {
  readonly snapshot: string;
  readonly state: string | undefined;
  readonly digest: string;
}

const CHECK_MS = 200;
/** Time after which Nova is taken to have given up. It needs less than a second unless its disk operations queue. */
const MAX_AGE_MS = 15 * 60_000;
/** Maximum number of snapshots whose failure is remembered. */
const MAX_REJECTED = 1024;

export function createUnusedDisks(
  nova: NovaConfig,
  { clock, logger }: { readonly clock: Clock; readonly logger: Logger },
) {
  const closing = new AbortController();
  const watching = new Set<Promise<void>>();
  const rejected = new Set<string>();
  const markOf = (instance: string): string => `${instanceFilesOf(nova, instance).disk}.quarry-unused`;

  /** The mark of a disk that is as the placer wrote it. A power cut may leave an incomplete mark. */
  const findMark = async (instance: string): Promise<Mark | undefined> => {
    const mark = await readFile(markOf(instance), 'utf8')
      .then((text) => JSON.parse(text) as Mark)
      .catch(() => undefined);
    return mark && mark.state === (await stateOf(instanceFilesOf(nova, instance).disk)) ? mark : undefined;
  };

  const hasFileOf = async (snapshot: string): Promise<boolean> => {
    const { part, converted, base } = baseFilesOf(nova, snapshot);
    // In the order in which Nova renames them.
    for (const path of [part, converted, base]) if (await exists(path)) return true;
    return false;
  };

  const remove = async (instance: string): Promise<void> => {
    const { disk } = instanceFilesOf(nova, instance);
    const mark = await findMark(instance);
    if (mark && mark.digest === (await digestOf(disk))) await rm(disk, { force: true });
    await rm(markOf(instance), { force: true });
  };

  const follow = async (instance: string): Promise<void> => {
    const endMs = clock.now() + MAX_AGE_MS;
    for (let mark = await findMark(instance); mark; mark = await findMark(instance)) {
      if (clock.now() > endMs || !(await hasFileOf(mark.snapshot))) {
        if (rejected.size >= MAX_REJECTED) rejected.clear();
        rejected.add(mark.snapshot);
        logger.warn('Nova has not used a prepared disk, so it is deleted', { instance, image: mark.snapshot });
        break;
      }
      await clock.sleep(CHECK_MS, closing);
    }
    await remove(instance);
  };

  return {
    /** Marks the disk of an instance while its complete file still has the unfinished name. */
    async mark(instance: string, snapshot: string): Promise<void> {
      const { unfinished } = instanceFilesOf(nova, instance);
      const mark: Mark = { snapshot, state: await stateOf(unfinished), digest: await digestOf(unfinished) };
      await writeFile(markOf(instance), JSON.stringify(mark));
    },
    /** Deletes the mark when Nova has used the disk, and both when Nova has given up. */
    watch(instance: string): void {
      const watched = follow(instance)
        .catch((error: unknown) => {
          if (!closing.signal.aborted) logger.error('cannot delete an unused disk', { instance, error });
        })
        .finally(() => watching.delete(watched));
      watching.add(watched);
    },
    /** The snapshot of the instance's disk. Undefined unless the disk is unused. */
    snapshotOf: async (instance: string): Promise<string | undefined> => (await findMark(instance))?.snapshot,
    /** Whether Nova has not used a disk of this snapshot. It may have refused the raw file, and would do so again. */
    wasRejected: (snapshot: string): boolean => rejected.has(snapshot),
    /** Deletes the disk now if it is unused. */
    remove,
    async close(): Promise<void> {
      closing.abort(new Error('the placer stops'));
      await Promise.all(watching);
    },
  };
}

async function digestOf(path: string): Promise<string> {
  const hash = createHash('sha256');
  for await (const part of createReadStream(path)) hash.update(part as Buffer);
  return hash.digest('hex');
}
