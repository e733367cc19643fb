/**
 * Guards Nova's download file (`HASH.part`) while the disk writer builds its replacement.
 *
 * Nova opens and truncates this file when it receives the response headers, and later reopens it by name. The disk
 * writer must therefore replace the file only after Nova has opened it. If the replacement fails, a proxy may still
 * deliver a complete but empty response. The file is write-only by then, so Nova fails to read it instead of accepting
 * an empty file as the image.
 */
import { lstat, open, readFile, rm, writeFile } from 'node:fs/promises';
import { errorCode } from '@quarry/runtime';
import type { Clock, AbortOptions } from '@quarry/runtime';
import { isOpenForWriting } from '@quarry/runtime/linux';
import { FILE_MODE, ignoreMissing } from './instance-files.ts';
import { WriterError, refused } from './disk-writer.ts';
import { waitWhile } from './wait-while.ts';

const TEXT = 'Quarry prepares this image.\n';
const WRITE_ONLY = 0o200;
/**
 * How long to wait for Nova to open the file after the headers were sent. Nova's download fails if this expires, so the
 * value is generous: twice the time after which Nova considers a silent compute service down (`service_down_time`).
 */
const OPEN_MS = 120_000;
/** The additional time that Nova gets once the disk has responded, because a stalled disk also delays Nova's `open`. */
const AFTER_STALL_MS = 30_000;
const POLL_MS = 5;

export interface DownloadLock extends AsyncDisposable {
  /**
   * Removes read permission, so that Nova cannot use the file for an ordinary download.
   * @throws WriterError WRITER_REFUSED if an ordinary download has already started
   */
  makeWriteOnly(): Promise<void>;
  /**
   * Resolves once Nova has opened the file, or `hasOpenedOther` has resolved to true.
   * @throws WriterError WRITER_NO_DOWNLOAD
   */
  opened(options: AbortOptions, hasOpenedOther: () => Promise<boolean>): Promise<void>;
  /** Whether Nova has opened the file and not closed it yet. This also works after the file was replaced. */
  isOpen(): boolean;
  /** Whether `opened` failed because Nova never opened the file: Nova deleted it instead, or the wait timed out. */
  wasIgnored(): Promise<boolean>;
}

/**
 * Creates the download file. It is not deleted after a failure, because Nova may be about to use it.
 * @throws WriterError WRITER_REFUSED if the file already exists
 */
export async function lockDownload(part: string, clock: Clock): Promise<DownloadLock> {
  await writeFile(part, TEXT, { flag: 'wx', mode: FILE_MODE }).catch((error: unknown) => {
    throw errorCode(error) === 'EEXIST' ? refused(OTHER_DOWNLOAD) : error;
  });
  const file = await open(part, 'r');
  let hasTimedOut = false;
  return {
    async makeWriteOnly() {
      const { size, nlink } = await file.stat();
      if (size !== TEXT.length || nlink === 0) throw refused(OTHER_DOWNLOAD);
      await file.chmod(WRITE_ONLY);
    },
    async opened({ signal }, hasOpenedOther) {
      const isUnopened = async (): Promise<boolean> => {
        const { size, nlink } = await file.stat();
        return size > 0 && nlink > 0 && !(await hasOpenedOther());
      };
      const polling = { minPauseMs: POLL_MS, signal };
      if (!(await waitWhile(clock, isUnopened, { ...polling, timeoutMs: OPEN_MS }))) {
        // Syncing a change of the inode waits for the disk.
        await file.chmod(WRITE_ONLY);
        await file.sync();
        hasTimedOut = !(await waitWhile(clock, isUnopened, { ...polling, timeoutMs: AFTER_STALL_MS }));
      }
      if (hasTimedOut) throw new WriterError('WRITER_NO_DOWNLOAD', `Nova did not open ${part}`);
      if ((await file.stat()).nlink === 0) throw new WriterError('WRITER_NO_DOWNLOAD', `Nova has deleted ${part}`);
    },
    isOpen: () => isOpenForWriting(file.fd),
    async wasIgnored() {
      const { size, nlink } = await file.stat();
      return hasTimedOut || (size > 0 && nlink === 0);
    },
    [Symbol.asyncDispose]: () => file.close(),
  };
}

export const OTHER_DOWNLOAD = 'another download of this image already has a file in _base';

/** Deletes the download file if it was left by a failed preparation. Never deletes a real download by Nova. */
export async function removeDownloadLock(part: string): Promise<void> {
  const found = await lstat(part).catch(ignoreMissing);
  if (!found) return;
  const isWriteOnly = (found.mode & 0o777) === WRITE_ONLY;
  if (isWriteOnly || (found.size === TEXT.length && (await readFile(part, 'latin1')) === TEXT))
    await rm(part, { force: true });
}
