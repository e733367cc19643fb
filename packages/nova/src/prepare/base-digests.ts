/**
 * Computes the cluster digests of base files from their actual content. A file is scanned only if `known-bases.ts`
 * cannot prove that it is unchanged since its last scan.
 */
import { constants } from 'node:fs';
import { open, type FileHandle } from 'node:fs/promises';
import { limits, type DigestRanges } from '@quarry/content';
import type { Compute } from '@quarry/image';
import { CLUSTER_BYTES } from '@quarry/qcow2';
import { createSingleFlight, stampOf } from '@quarry/runtime';
import type { Abortable, Clock, Verification, VerificationCache, FileRange } from '@quarry/runtime';
import { cloneBase, isOnXfs } from './base-clone.ts';
import { digestAt } from './compare-disks.ts';
import { digestFile, type Pace } from './digest-file.ts';
import { createKnownBases, type FileDigests, type RecalledDigests } from './known-bases.ts';

export interface BaseDigests {
  /** Returns the digests from an earlier scan of this file, or undefined if the file must be scanned again. */
  recall(file: Pick<FileHandle, 'fd'>): Promise<RecalledDigests | undefined>;
  /**
   * Returns the remembered digests, or scans the file. Concurrent calls share one scan, unless the file changed between
   * them.
   * @throws the same errors as `digestFile`
   */
  read(path: string, options: Abortable): Promise<FileDigests>;
  /**
   * Scans a file ahead of a later `read`, but only if the file can be cloned, because a clone keeps the result valid.
   * Also rescans a file whose remembered digests are past half of their lifetime. `pace` throttles the scan, except
   * while a `read` is waiting for it.
   * @throws the same errors as `read`
   */
  readAhead(path: string, options: Abortable & { readonly pace: Pace }): Promise<void>;
  /**
   * Records the digests of a file that this process has just written from verified chunks, so that the file does not
   * need a scan. Has no effect unless the file can be cloned.
   */
  learn(path: string, source: BaseSource, findDigests: () => Promise<FileDigests>): Promise<void>;
  /** Like `Compute.digestRanges`, but uses remembered digests instead of reading whole clusters of a known file. */
  readonly digestRanges: DigestRanges;
  close(): Promise<void>;
}

/** The state at the start of the download that wrote a base file. */
interface BaseSource {
  /** A file created before this time is ignored, because it may have been corrupted while it was unfinished. */
  readonly beganWallMs: number;
  /** The oldest verification of the cached chunks that were cloned into the file. The digests expire with it. */
  readonly verification?: Verification | undefined;
}

interface BaseDigestsDeps {
  readonly clock: Clock;
  readonly compute: Pick<Compute, 'digestRanges'>;
  readonly verifications: VerificationCache;
}

const RENEW_AT_FRACTION = 0.5;
/** File timestamps lag behind the clock by up to one kernel tick. */
const TICK_MS = 10;

/**
 * Clones are created as unnamed files in `directory`, because this process is not allowed to create files in Nova's
 * directory.
 */
export function createBaseDigests({ clock, compute, verifications }: BaseDigestsDeps, directory: string): BaseDigests {
  const known = createKnownBases(clock, verifications);
  const flights = createSingleFlight<FileDigests>();
  /** One entry for each `read` that is waiting for a scan. */
  const awaited = new Set<{ readonly stamp: string }>();

  const scan = async (path: string, options: Abortable & { readonly pace?: Pace }): Promise<FileDigests> => {
    await using file = await openBase(path);
    const stats = await file.stat({ bigint: true });
    const clone = await cloneBase(verifications, file, directory);
    // Scanning the base file itself requires its ctime to be old enough to reveal a later change. A clone needs no such
    // check, because it cannot change.
    const verification = clone ? undefined : await verifications.beforeScan(file);
    const source = clone?.file ?? file;
    try {
      const found = { rawBytes: (await source.stat()).size, digests: await digestFile(compute, source, options) };
      await known.remember(stats, { ...found, verification, clone });
      return found;
    } catch (error) {
      verifications.noteError(error);
      await clone?.[Symbol.asyncDispose]();
      throw error;
    }
  };
  const canClone = async (path: string): Promise<boolean> => {
    await using file = await openBase(path);
    await using clone = await cloneBase(verifications, file, directory);
    return clone !== undefined;
  };
  const inspect = async (path: string) => {
    await using file = await openBase(path);
    return { found: await known.recall(file.fd), stamp: stampOf(await file.stat({ bigint: true })) };
  };

  return {
    recall: ({ fd }) => known.recall(fd),
    async read(path, options) {
      const { found, stamp } = await inspect(path);
      if (found) return found;
      const waiter = { stamp };
      awaited.add(waiter);
      return await flights
        .run(stamp, (signal) => scan(path, { signal }), options)
        .finally(() => awaited.delete(waiter));
    },
    async readAhead(path, options) {
      const { found, stamp } = await inspect(path);
      if (found && verifications.usedFraction(found.verification) < RENEW_AT_FRACTION) return;
      if (!(await canClone(path))) return; // Nova's next touch would invalidate the scan
      const pace: Pace = async (...step) => {
        if (!awaited.values().some((waiter) => waiter.stamp === stamp)) await options.pace(...step);
      };
      await flights.run(stamp, (signal) => scan(path, { signal, pace }), options);
    },
    async learn(path, { beganWallMs, verification }, findDigests) {
      if (!(await isOnXfs(path))) return;
      await using file = await openBase(path);
      const stats = await file.stat({ bigint: true });
      if (Number(stats.birthtimeMs) < beganWallMs - TICK_MS) return;
      const found = await findDigests();
      const clone = await cloneBase(verifications, file, directory, verification);
      if (clone) await known.remember(stats, { ...found, verification: undefined, clone });
    },
    async digestRanges(ranges) {
      const [first] = ranges;
      const isOneFile = first !== undefined && ranges.every(({ fd }) => fd === first.fd);
      const file = isOneFile ? await known.recall(first.fd) : undefined;
      if (!file || !ranges.every((range) => isCluster(range, file))) return await compute.digestRanges(ranges);
      const digests = new Uint8Array(ranges.length * limits.digestBytes);
      for (const [i, { position }] of ranges.entries())
        digests.set(digestAt(file.digests, position / CLUSTER_BYTES) ?? [], i * limits.digestBytes);
      return digests;
    },
    close: () => known.close(),
  };
}

/** Opens a base file without following symlinks, so it rejects if the path is a link to a lazy file. */
export function openBase(path: string): Promise<FileHandle> {
  return open(path, constants.O_NOFOLLOW);
}

function isCluster({ position, length }: FileRange, { rawBytes }: FileDigests): boolean {
  return position % CLUSTER_BYTES === 0 && length === Math.min(CLUSTER_BYTES, rawBytes - position);
}
