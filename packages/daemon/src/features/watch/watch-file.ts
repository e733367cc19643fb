/** Saves the state of the watcher. The file is always complete, either the old or the new one. */
import { mkdir } from 'node:fs/promises';
import { dirname } from 'node:path';
import type { Logger } from '@quarry/runtime';
import { decodeWatchState, emptyState, encodeWatchState } from '@quarry/seeder';
import type { WatchState } from '@quarry/seeder';
import { readSaved, replaceFile } from '../../state-file.ts';

export type WatchFile = ReturnType<typeof createWatchFile>;

export function createWatchFile({ logger }: { readonly logger: Logger }, path: string) {
  let writing: Promise<void> | undefined;
  let next: Promise<void> | undefined;
  const write = async (state: WatchState): Promise<void> => {
    try {
      await mkdir(dirname(path), { recursive: true, mode: 0o700 });
      await replaceFile(path, encodeWatchState(state));
    } catch (error) {
      logger.warn('cannot save the list of images. After a restart it is created again', { path, error });
    }
  };
  const begin = (state: () => WatchState): Promise<void> => {
    const done = write(state()).finally(() => {
      if (writing === done) writing = undefined;
    });
    writing = done;
    return done;
  };
  return {
    /**
     * Loads the last state. A file that cannot be read is renamed, and the store is listed again. Images that are seeded
     * already are not read again.
     */
    load: async (): Promise<WatchState> =>
      (await readSaved(path, decodeWatchState, (details) =>
        logger.warn('the saved list of images was damaged. It is created again', details),
      )) ?? emptyState,
    /**
     * Resolves when this state or a later one is durable. Never rejects: without the file a restart only costs a list.
     */
    save(state: () => WatchState): Promise<void> {
      if (!writing) return begin(state);
      next ??= writing.then(() => {
        next = undefined;
        return begin(state);
      });
      return next;
    },
  };
}
