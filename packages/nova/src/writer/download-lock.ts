/**
 * The file of Nova's download (`HASH.part`) while the writer builds its replacement.
 *
 * Nova opens this file when it gets the headers, which empties it. Later Nova reads it again by name. So the writer may
 * replace the file only after Nova has opened it. If that fails, a proxy may still report a complete, empty body. The
 * file is write-only by then, so Nova fails and does not take an empty file for the image.
 */
import { lstat, open, readFile, rm } from 'node:fs/promises';
import { errorCode } from '@quarry/runtime';
import type { Clock, AbortOptions } from '@quarry/runtime';
import { FILE_MODE, ignoreMissing } from './instance-files.ts';
import { WriterError, refused } from './disk-writer.ts';
import { waitWhile } from './wait-while.ts';

const TEXT = 'Quarry prepares this image.\n';
const WRITE_ONLY = 0o200;
/**
 * Maximum time that Nova may take to open the file after the headers are sent. Its download fails after that, so this
 * is twice the time after which Nova counts a silent compute service as down (`service_down_time`).
 */
const OPEN_MS = 120_000;
const POLL_MS = 5;

export interface DownloadLock extends AsyncDisposable {
  /** Makes the file useless for an ordinary download. @throws WriterError WRITER_REFUSED if one has begun */
  makeWriteOnly(): Promise<void>;
  /** Resolves when Nova has opened the file. `check` may end the wait. @throws WriterError WRITER_NO_DOWNLOAD */
  opened(options: AbortOptions, check?: () => Promise<void>): Promise<void>;
}

/**
 * Creates the file. It is not deleted after a failure, because Nova may be about to use it.
 * @throws WriterError WRITER_REFUSED if it exists
 */
export async function lockDownload(part: string, clock: Clock): Promise<DownloadLock> {
  const file = await open(part, 'wx', FILE_MODE).catch((error: unknown) => {
    throw errorCode(error) === 'EEXIST' ? refused(OTHER_DOWNLOAD) : error;
  });
  await file.writeFile(TEXT).catch(async (error: unknown) => {
    await file.close();
    throw error;
  });
  return {
    async makeWriteOnly() {
      const { size, nlink } = await file.stat();
      if (size !== TEXT.length || nlink === 0) throw refused(OTHER_DOWNLOAD);
      await file.chmod(WRITE_ONLY);
    },
    async opened({ signal }, check) {
      const isUnopened = async (): Promise<boolean> => {
        if ((await file.stat()).size === 0) return false;
        await check?.();
        return true;
      };
      if (!(await waitWhile(clock, isUnopened, { minPauseMs: POLL_MS, timeoutMs: OPEN_MS, signal })))
        throw new WriterError('WRITER_NO_DOWNLOAD', `Nova has not opened ${part}`);
      if ((await file.stat()).nlink === 0) throw new WriterError('WRITER_NO_DOWNLOAD', `Nova has deleted ${part}`);
    },
    [Symbol.asyncDispose]: () => file.close(),
  };
}

export const OTHER_DOWNLOAD = 'the file of another download of it exists';

/** Deletes the file if a failed preparation has left it. Never deletes a download of Nova. */
export async function removeDownloadLock(part: string): Promise<void> {
  const found = await lstat(part).catch(ignoreMissing);
  if (!found) return;
  const isWriteOnly = (found.mode & 0o777) === WRITE_ONLY;
  if (isWriteOnly || (found.size === TEXT.length && (await readFile(part, 'latin1')) === TEXT))
    await rm(part, { force: true });
}
