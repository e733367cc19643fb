/**
 * Tracks the base files that have replaced Nova's download (`HASH.part`) until Nova renames or deletes them. If Nova is
 * killed before that, the file must be deleted, because it is shared with Quarry's cache and Nova's next download would
 * overwrite it.
 *
 * The disk writer may not be running when Nova is killed, so the file is also kept read-only until Nova has renamed it.
 *
 * A marker next to the file survives a restart of the disk writer. The marker records Nova's request ID and the process
 * that held Nova's lock.
 */
import { chmod, lstat, readFile, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import process from 'node:process';
import { createKeyedSemaphore, setRecent, type Abortable, type Clock, type Logger } from '@quarry/runtime';
import { fromJson, tryJson } from '@quarry/runtime/schema';
import * as v from 'valibot';
import { createRecentFailures } from '../recent-failures.ts';
import type { PlacedDownload } from './disk-writer.ts';
import type { DownloadLock } from './download-lock.ts';
import { baseFilesOf, exists, FILE_MODE, ignoreMissing } from './instance-files.ts';
import type { BaseFiles, NovaPaths } from './instance-files.ts';
import { findLockHolder } from './nova-locks.ts';
import type { Rejections } from './rejections.ts';
import { waitWhile } from './wait-while.ts';
import type { Watchers } from './watchers.ts';

/**
 * `inode` identifies the placed file or symlink. All fields are optional, because a power failure can leave an empty
 * marker.
 */
const markSchema = v.partial(
  v.object({ request: v.string(), holder: v.string(), service: v.string(), inode: v.string() }),
);

interface Mark {
  readonly request: string;
  readonly holder: string;
  /** The nova-compute process against which a rejection would count. Undefined if it would say nothing about Nova. */
  readonly service: string | undefined;
}

/** How the last placement of a base file ended. `service` is set only if Nova deleted the file. */
interface Outcome extends Partial<Pick<Mark, 'service'>> {
  readonly request: string | undefined;
  readonly isAccepted: boolean;
}

/** A download from the time when Nova can open its file until Nova is done with it. */
interface Download {
  readonly request: string;
  readonly partLock: DownloadLock;
  isCheckingSignature: boolean;
}

interface PlacedBasesDeps {
  readonly clock: Clock;
  readonly logger: Logger;
  readonly rejections: Rejections;
  readonly watchers: Watchers;
}

const CHECK_MS = 50;
const READ_ONLY = 0o444;
const MAX_OUTCOMES = 1024;

export interface PlacedBases {
  /** Takes over the lock on Nova's download file, which the next `watch` disposes when it ends. */
  begin(files: BaseFiles, request: string, partLock: DownloadLock): void;
  /** See `DiskWriter.isCheckingSignature`. */
  isCheckingSignature(files: BaseFiles, request: string): boolean;
  /**
   * Returns the ID of the request that Nova is still processing. If there is none, cleans up whatever the last request
   * left behind.
   */
  settle(files: BaseFiles): Promise<string | undefined>;
  /**
   * Writes the marker for the file under its temporary (`unfinished`) name, makes that file read-only, and calls `put`
   * to rename it.
   */
  mark(files: BaseFiles, mark: Mark, put: () => Promise<void>): Promise<void>;
  /** Deletes the marker once Nova has accepted the file. If Nova exits before that, deletes the file as well. */
  watch(files: BaseFiles): void;
  /** Returns the outcome of this request's placement, if `settle` has seen it end. */
  outcomeOf(files: BaseFiles, request: string): Outcome | undefined;
  /** Whether Nova recently left this base file unused. If Nova rejected the file, it would do so again. */
  wasRejected(files: BaseFiles): boolean;
}

export function createPlacedBases(
  nova: NovaPaths,
  { clock, logger, rejections, watchers }: PlacedBasesDeps,
): PlacedBases {
  const downloads = new Map<string, Download>();
  const rejected = createRecentFailures(clock);
  const outcomes = new Map<string, Outcome>();
  /** Serializes the reads, writes and deletions of each marker file. */
  const lock = createKeyedSemaphore(1);

  const settle = (files: BaseFiles): Promise<string | undefined> =>
    lock(files.mark, async () => {
      const text = await readFile(files.mark, 'utf8').catch(ignoreMissing);
      if (text === undefined) return undefined;
      const { request, holder, service, inode } = fromJson(markSchema, files.mark)(text || '{}');
      const isPlaced = async (): Promise<boolean> => inode !== undefined && inode === (await inodeOf(files.part));
      if (holder === (await findLockHolder(nova, files.base)) && (await isPlaced())) return request;
      const isAbandoned = await isPlaced();
      if (isAbandoned) await rm(files.part, { force: true });
      else if (inode !== undefined && inode === (await inodeOf(files.base))) await setMode(files.base, FILE_MODE);
      const isAccepted = await exists(files.base);
      setRecent(
        outcomes,
        files.base,
        { request, isAccepted, ...(!isAccepted && !isAbandoned && { service }) },
        MAX_OUTCOMES,
      );
      if (isAccepted) await rejections.noteAccepted();
      else if (!downloads.get(files.base)?.isCheckingSignature) {
        rejected.add(files.base);
        logger.warn('Nova did not accept a base file that Quarry placed', { path: files.base });
      }
      await rm(files.mark, { force: true });
      return undefined;
    });

  const follow = async (files: BaseFiles, { signal }: Abortable): Promise<void> => {
    const download = downloads.get(files.base);
    await using _partLock = download?.partLock;
    const isPending = async (): Promise<boolean> => (await settle(files)) !== undefined;
    try {
      await waitWhile(clock, isPending, { minPauseMs: CHECK_MS, signal });
    } finally {
      if (downloads.get(files.base) === download) downloads.delete(files.base);
    }
  };

  return {
    begin: ({ base }, request, partLock) => void downloads.set(base, { request, partLock, isCheckingSignature: false }),
    isCheckingSignature({ base }, request) {
      const download = downloads.get(base);
      if (download?.request !== request) return false;
      download.isCheckingSignature ||= download.partLock.isOpen();
      return download.isCheckingSignature;
    },
    settle,
    mark: (files, mark, put) =>
      lock(files.mark, async () => {
        const text = JSON.stringify({ ...mark, inode: await inodeOf(files.unfinished) });
        await writeFile(files.mark, text, { flush: true });
        await setMode(files.unfinished, READ_ONLY);
        await put();
      }),
    watch: (files) =>
      watchers.start(
        (options) => follow(files, options),
        (error) => logger.error('cannot delete an unused base file', { path: files.part, error }),
      ),
    outcomeOf({ base }, request) {
      const outcome = outcomes.get(base);
      return outcome?.request === request ? outcome : undefined;
    },
    wasRejected: ({ base }) => rejected.has(base),
  };
}

/** Whether a base file has replaced the download of this request. Read-only, and works without the disk writer. */
export async function isPlacedFor(instancesPath: string, { image, request }: PlacedDownload): Promise<boolean> {
  const files = baseFilesOf({ baseDirectory: join(instancesPath, '_base') }, image);
  const mark = tryJson(markSchema, (await readFile(files.mark, 'utf8').catch(ignoreMissing)) ?? '');
  return mark?.request === request && mark.inode !== undefined && mark.inode === (await inodeOf(files.part));
}

/**
 * Changes the mode of a base file. Skips lazy files and files owned by another user, because Nova cannot write to those
 * anyway.
 */
async function setMode(path: string, mode: number): Promise<void> {
  const found = await lstat(path).catch(ignoreMissing);
  if (found?.isFile() && found.uid === process.geteuid?.()) await chmod(path, mode).catch(ignoreMissing);
}

async function inodeOf(path: string): Promise<string | undefined> {
  return (await lstat(path, { bigint: true }).catch(ignoreMissing))?.ino.toString();
}
