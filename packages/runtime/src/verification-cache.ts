/**
 * Remembers that a file was verified against its digests, so that it need not be reread while the kernel reports it as
 * unchanged. This relies on the ctime, which programs cannot set: see inode(7). Corruption below the file system goes
 * undetected, so a verification expires after seven days, after an I/O error, or when the process exits.
 */
import type { BigIntStats } from 'node:fs';
import { statfs, type FileHandle } from 'node:fs/promises';
import type { Clock } from './clock.ts';
import { codesOf } from './coded-error.ts';

/** Records the point in time at which a file's contents were known to be correct. */
export interface Verification {
  /** The file's change stamp at that time. See `stampOf`. */
  readonly stamp: string;
  readonly beganMs: number;
  readonly beganWallMs: number;
  /** Number of I/O errors seen before the verification. */
  readonly errorCount: number;
}

export interface VerificationCache {
  /** Call this before reading the file. Resolves to undefined if the result must not be cached. Never rejects. */
  beforeScan(file: FileHandle): Promise<Verification | undefined>;
  /**
   * Records a verification for a file that only this process writes. The caller must check `hasReliableCtime` first.
   */
  ofOwnFile(stats: BigIntStats): Verification;
  /** Returns the elapsed fraction of the seven-day validity period. At 1 or more, the verification has expired. */
  usedFraction(verification: Verification): number;
  /** Returns whether the verification is still valid for a file with these stats. */
  holds(verification: Verification | undefined, stats: BigIntStats): boolean;
  /** Invalidates all verifications if the error or one of its causes indicates a failing disk. */
  noteError(error: unknown): void;
}

const VALID_MS = 7 * 24 * 3_600_000;
/**
 * Minimum age of a file's ctime for a verification to be cached. A write within the same timestamp tick would not
 * change the ctime, and some file systems tick only every two seconds.
 */
const MIN_AGE_MS = 2000;
/** The statfs(2) types of ext4, XFS and btrfs. On tmpfs, a write through mmap may not update the ctime. */
const RELIABLE_TYPES = new Set([0xef53, 0x58465342, 0x9123683e]);
const IO_ERRORS = new Set(['EIO', 'EBADMSG', 'EUCLEAN']);

export function createVerificationCache(clock: Pick<Clock, 'now' | 'wallMs'>): VerificationCache {
  let errorCount = 0;
  const begin = (): Omit<Verification, 'stamp'> => ({ beganMs: clock.now(), beganWallMs: clock.wallMs(), errorCount });
  const noteError: VerificationCache['noteError'] = (error) => {
    if (codesOf(error).some((code) => IO_ERRORS.has(code))) errorCount += 1;
  };
  // Use both clocks, because the monotonic clock stops during suspend and the wall clock can be set back.
  const usedFraction: VerificationCache['usedFraction'] = (verification) =>
    verification.errorCount < errorCount
      ? Infinity
      : Math.max(clock.now() - verification.beganMs, clock.wallMs() - verification.beganWallMs) / VALID_MS;
  return {
    async beforeScan(file) {
      const began = begin();
      try {
        const stats = await file.stat({ bigint: true });
        if (began.beganWallMs - Number(stats.ctimeMs) <= MIN_AGE_MS) return undefined;
        if (!(await hasReliableCtime(`/proc/self/fd/${file.fd}`))) return undefined;
        await file.datasync(); // flush, so the next mmap write updates the ctime
        return { ...began, stamp: stampOf(stats) };
      } catch (error) {
        noteError(error);
        return undefined;
      }
    },
    ofOwnFile: (stats) => ({ ...begin(), stamp: stampOf(stats) }),
    usedFraction,
    holds: (verification, stats) => verification?.stamp === stampOf(stats) && usedFraction(verification) < 1,
    noteError,
  };
}

/** Returns a stamp that changes whenever the file is modified, including by `touch` or `chown`. */
export function stampOf({ dev, ino, size, ctimeNs }: BigIntStats): string {
  return `${dev} ${ino} ${size} ${ctimeNs}`;
}

/** Returns whether the path's file system is known to update the ctime on every change. */
export async function hasReliableCtime(path: string): Promise<boolean> {
  return RELIABLE_TYPES.has((await statfs(path)).type);
}
