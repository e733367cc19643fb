import { open } from 'node:fs/promises';
import type { FileHandle } from 'node:fs/promises';
import { join } from 'node:path';
import { packBytes } from '@quarry/content';
import type { PackDescriptor, PackStage } from '@quarry/content';
import type { Calls } from './calls.ts';
import { CacheError, ioError } from './errors.ts';
import { keepStaged } from './keep-staged.ts';
import { writeAllFully } from './handle-pool.ts';
import type { PackCacheParts } from './cache-parts.ts';
import { removeStagedFile } from './staged-file.ts';
import type { StagedFile } from './staged-file.ts';
import { PRIVATE_FILE } from './cache-directory.ts';

/** Creates staging files and tracks which of them are in use. */
interface StagedFiles {
  open(): Promise<StagedFile>;
  /** Stops tracking a staging file that has been deleted or has become a pack file. */
  forget(file: StagedFile): void;
}

interface DiskPackStage extends PackStage {
  /** Deletes the staging file when the cache closes. */
  abandon(): Promise<void>;
}

/** Writes data to the staging file at `position`. */
type Put = (handle: FileHandle, position: number) => Promise<void>;

/**
 * Opens a stage, which collects the chunks of a new pack in a staging file. Calls `onEnd` when the stage no longer owns
 * that file.
 */
async function openStage(
  parts: PackCacheParts,
  calls: Calls,
  files: StagedFiles,
  onEnd: () => void,
): Promise<DiskPackStage> {
  const file = await files.open();
  const appending = new Set<Promise<void>>();
  let stagedBytes = 0;
  let failure: unknown;
  let end: 'finished' | 'discarded' | undefined;
  let removing: Promise<void> | undefined;

  /** Once a call has failed, all later calls fail too, because the staging file is incomplete. */
  const attempt = async (signal: AbortSignal | undefined, work: () => Promise<void>): Promise<void> => {
    if (failure !== undefined) throw failure;
    if (end) throw new TypeError(`this pack stage was already ${end}. Open a new one`);
    try {
      await calls.run(signal, work);
    } catch (error) {
      failure ??= error;
      throw failure;
    }
  };
  const write = async (put: Put, bytes: number, position: number): Promise<void> => {
    try {
      await parts.freeSpace.reserve(bytes);
      await put(file.handle, position);
    } catch (error) {
      // Record the failure immediately, because `finish` may be waiting for this write.
      failure ??= ioError(error, 'staging a pack', { position, bytes });
      throw failure;
    }
  };
  const place = async (put: Put, bytes: number): Promise<void> => {
    const position = stagedBytes;
    stagedBytes += bytes;
    const writing = write(put, bytes, position);
    appending.add(writing);
    await writing.finally(() => appending.delete(writing));
  };
  const remove = (): Promise<void> => {
    removing ??= (async () => {
      await Promise.allSettled(appending);
      await removeStagedFile(file);
      files.forget(file);
      onEnd();
    })();
    return removing;
  };

  return {
    abandon: remove,
    append: (buffers, { signal } = {}) =>
      attempt(signal, async () => {
        const bytes = buffers.reduce((sum, buffer) => sum + buffer.length, 0);
        await place((handle, position) => writeAllFully(handle, buffers, position), bytes);
      }),
    appendBy: (bytes, put, { signal } = {}) =>
      attempt(signal, () => place(({ fd }, position) => put({ fd, position }), bytes)),
    finish: (descriptor, { signal } = {}) =>
      attempt(signal, async () => {
        await Promise.allSettled(appending);
        if (failure !== undefined) throw failure;
        if (stagedBytes !== packBytes(descriptor)) {
          await remove();
          throw mismatchError(descriptor, stagedBytes);
        }
        if (end) throw new TypeError(`this pack stage was ${end} before it could be finished`);
        end = 'finished';
        try {
          await parts.batcher.awaitSpace(signal);
        } catch (error) {
          await remove();
          throw error;
        }
        await keepStaged(parts, { file, descriptor }).finally(() => {
          files.forget(file);
          onEnd();
        });
      }),
    async discard() {
      if (end) return;
      end = 'discarded';
      await remove();
    },
  };
}

function mismatchError(descriptor: PackDescriptor, stagedBytes: number): CacheError {
  const expectedBytes = packBytes(descriptor);
  return new CacheError(
    'CACHE_STAGE_MISMATCH',
    `pack ${descriptor.id} should be ${expectedBytes} bytes, but ${stagedBytes} bytes were written`,
    { details: { pack: descriptor.id, expectedBytes, stagedBytes } },
  );
}

/** Tracks a cache's open stages and their staging files. */
export interface PackStages {
  open(): Promise<PackStage>;
  hasFile(path: string): boolean;
  /** Deletes all staging files when the cache closes. */
  abandon(): Promise<void>;
}

export function createPackStages(parts: PackCacheParts, calls: Calls): PackStages {
  const directory = parts.directory.stages;
  const stages = new Set<DiskPackStage>();
  const files = new Set<string>();
  let fileCount = 0;
  const openFile = async (): Promise<StagedFile> => {
    fileCount += 1;
    const path = join(directory, `${fileCount}.stage`);
    files.add(path);
    try {
      return { path, handle: await open(path, 'wx+', PRIVATE_FILE) };
    } catch (error) {
      files.delete(path);
      throw ioError(error, `creating a staging file in ${directory}`);
    }
  };
  const stagedFiles: StagedFiles = { open: openFile, forget: ({ path }) => void files.delete(path) };
  return {
    async open() {
      const stage: DiskPackStage = await openStage(parts, calls, stagedFiles, () => stages.delete(stage));
      stages.add(stage);
      return stage;
    },
    hasFile: (path) => files.has(path),
    async abandon() {
      for (const stage of stages) await stage.abandon();
    },
  };
}
