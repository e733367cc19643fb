/**
 * A file that was compared with its digests need not be read again while the kernel shows that it has not changed. No
 * program can set a ctime: see inode(7). This misses damage below the file system, so the trust ends after seven days,
 * after an I/O error, and with the process.
 */
import type { BigIntStats } from 'node:fs';
import { statfs, type FileHandle } from 'node:fs/promises';
import type { Clock } from './clock.ts';
import { codesOf } from './coded-error.ts';

/** The moment at which the bytes of a file were known. */
export interface Comparison {
  /** See `stampOf`. */
  readonly stamp: string;
  readonly beganMs: number;
  readonly beganWallMs: number;
  /** Number of I/O errors before it. */
  readonly errorCount: number;
}

export interface Comparisons {
  /** Call it before the file is read. Undefined: the result must not be remembered. Never rejects. */
  beforePass(file: FileHandle): Promise<Comparison | undefined>;
  /** For a file that only this process writes. The caller has checked `hasReliableCtime`. */
  ofOwnFile(stats: BigIntStats): Comparison;
  /** The part of its seven days that has passed. 1 or more: the comparison has ended. */
  usedPart(comparison: Comparison): number;
  /** Whether the comparison is valid for the file with these stats. */
  holds(comparison: Comparison | undefined, stats: BigIntStats): boolean;
  /** Ends all comparisons if the error, or one of its causes, shows a failing disk. */
  noteError(error: unknown): void;
}

const VALID_MS = 7 * 24 * 3_600_000;
/** A write within the same tick of the file system's clock would keep the ctime. Some tick only every two seconds. */
const MIN_AGE_MS = 2000;
/** The types of ext4, XFS and btrfs in statfs(2). On tmpfs, a write through a mapping can keep the ctime. */
const RELIABLE_TYPES = new Set([0xef53, 0x58465342, 0x9123683e]);
const IO_ERRORS = new Set(['EIO', 'EBADMSG', 'EUCLEAN']);

export function createComparisons(clock: Pick<Clock, 'now' | 'wallMs'>): Comparisons {
  let errorCount = 0;
  const begin = (): Omit<Comparison, 'stamp'> => ({ beganMs: clock.now(), beganWallMs: clock.wallMs(), errorCount });
  const noteError: Comparisons['noteError'] = (error) => {
    if (codesOf(error).some((code) => IO_ERRORS.has(code))) errorCount += 1;
  };
  // The monotonic clock stops while a machine sleeps, and the wall clock can be set back.
  const usedPart: Comparisons['usedPart'] = (comparison) =>
    comparison.errorCount < errorCount
      ? Infinity
      : Math.max(clock.now() - comparison.beganMs, clock.wallMs() - comparison.beganWallMs) / VALID_MS;
  return {
    async beforePass(file) {
      const began = begin();
      try {
        const stats = await file.stat({ bigint: true });
        if (began.beganWallMs - Number(stats.ctimeMs) <= MIN_AGE_MS) return undefined;
        if (!(await hasReliableCtime(`/proc/self/fd/${file.fd}`))) return undefined;
        await file.datasync(); // a write through a mapping sets the ctime only if its page is clean
        return { ...began, stamp: stampOf(stats) };
      } catch (error) {
        noteError(error);
        return undefined;
      }
    },
    ofOwnFile: (stats) => ({ ...begin(), stamp: stampOf(stats) }),
    usedPart,
    holds: (comparison, stats) => comparison?.stamp === stampOf(stats) && usedPart(comparison) < 1,
    noteError,
  };
}

/** Differs after each change of a file, and also after a `touch` or a `chown`. */
export function stampOf({ dev, ino, size, ctimeNs }: BigIntStats): string {
  return `${dev} ${ino} ${size} ${ctimeNs}`;
}

/** Whether the file system of a path is known to set the ctime for each change. */
export async function hasReliableCtime(path: string): Promise<boolean> {
  return RELIABLE_TYPES.has((await statfs(path)).type);
}
