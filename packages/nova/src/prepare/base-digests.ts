/** The digests of base files, from their bytes. A file is read only if `known-bases.ts` has no proof that it is the same. */
import { constants } from 'node:fs';
import { open, type FileHandle } from 'node:fs/promises';
import { limits, type DigestRanges } from '@quarry/content';
import type { Compute } from '@quarry/image';
import { CLUSTER_BYTES } from '@quarry/qcow2';
import { createSingleFlight, stampOf } from '@quarry/runtime';
import type { Abortable, Clock, Comparisons, FileRange } from '@quarry/runtime';
import { cloneBase, isOnXfs } from './base-clone.ts';
import { digestAt } from './compare-disks.ts';
import { digestFile, type Pace } from './digest-file.ts';
import { createKnownBases, type FileDigests } from './known-bases.ts';

export interface BaseDigests {
  /** The digests of an earlier pass over this file. Undefined: it needs a new one. */
  recall(file: FileHandle): Promise<FileDigests | undefined>;
  /**
   * Recalls the digests, or makes a pass. Calls that overlap share it, unless the file has changed between them.
   * @throws as `digestFile`
   */
  read(path: string, options: Abortable): Promise<FileDigests>;
  /**
   * Makes the pass that a later `read` would need, if a clone can keep its result. It ignores `pace` while a `read`
   * waits for it. Renews a comparison in the second half of its time. @throws as `read`
   */
  readAhead(path: string, options: Abortable & { readonly pace: Pace }): Promise<void>;
  /**
   * Spares the pass over a file that this process has written from verified chunks since `beganWallMs`, if a clone can
   * keep them. An older file may have been damaged while it was unfinished.
   */
  learn(path: string, beganWallMs: number, findDigests: () => Promise<FileDigests>): Promise<void>;
  /** Like `Compute.digestRanges`, but it does not read the clusters of a file whose digests it can recall. */
  readonly digestRanges: DigestRanges;
  close(): Promise<void>;
}

interface BaseDigestsDeps {
  readonly clock: Clock;
  readonly compute: Pick<Compute, 'digestRanges'>;
  readonly comparisons: Comparisons;
}

const RENEWED_FROM_PART = 0.5;
/** The times of files lag behind the clock by up to one tick of the kernel. */
const TICK_MS = 10;

/** The clones lie in `directory`, without names. In Nova's directory, this process may create no files. */
export function createBaseDigests({ clock, compute, comparisons }: BaseDigestsDeps, directory: string): BaseDigests {
  const known = createKnownBases(clock, comparisons);
  const flights = createSingleFlight<FileDigests>();
  /** One entry for each `read` that waits. */
  const awaited = new Set<{ readonly stamp: string }>();

  const makePass = async (path: string, options: Abortable & { readonly pace?: Pace }): Promise<FileDigests> => {
    await using file = await openBase(path);
    const stats = await file.stat({ bigint: true });
    const clone = await cloneBase(comparisons, file, directory);
    // The clone cannot change during the pass, and needs no age.
    const comparison = clone ? undefined : await comparisons.beforePass(file);
    const source = clone?.file ?? file;
    try {
      const found = { rawBytes: (await source.stat()).size, digests: await digestFile(compute, source, options) };
      await known.remember(stats, { ...found, comparison, clone });
      return found;
    } catch (error) {
      comparisons.noteError(error);
      await clone?.[Symbol.asyncDispose]();
      throw error;
    }
  };
  const canClone = async (path: string): Promise<boolean> => {
    await using file = await openBase(path);
    await using clone = await cloneBase(comparisons, file, directory);
    return clone !== undefined;
  };
  const look = async (path: string) => {
    await using file = await openBase(path);
    return { found: await known.recall(file.fd), stamp: stampOf(await file.stat({ bigint: true })) };
  };

  return {
    recall: ({ fd }) => known.recall(fd),
    async read(path, options) {
      const { found, stamp } = await look(path);
      if (found) return found;
      const waiter = { stamp };
      awaited.add(waiter);
      return await flights
        .run(stamp, (signal) => makePass(path, { signal }), options)
        .finally(() => awaited.delete(waiter));
    },
    async readAhead(path, options) {
      const { found, stamp } = await look(path);
      if (found && found.usedPart < RENEWED_FROM_PART) return;
      if (!(await canClone(path))) return; // Nova's next touch would end the comparison
      const pace: Pace = async (...step) => {
        if (!awaited.values().some((waiter) => waiter.stamp === stamp)) await options.pace(...step);
      };
      await flights.run(stamp, (signal) => makePass(path, { signal, pace }), options);
    },
    async learn(path, beganWallMs, findDigests) {
      if (!(await isOnXfs(path))) return;
      await using file = await openBase(path);
      const stats = await file.stat({ bigint: true });
      if (Number(stats.birthtimeMs) < beganWallMs - TICK_MS) return;
      const found = await findDigests();
      const clone = await cloneBase(comparisons, file, directory);
      if (clone) await known.remember(stats, { ...found, comparison: undefined, clone });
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

/** Rejects for a link, which leads to a lazy file. */
export function openBase(path: string): Promise<FileHandle> {
  return open(path, constants.O_NOFOLLOW);
}

function isCluster({ position, length }: FileRange, { rawBytes }: FileDigests): boolean {
  return position % CLUSTER_BYTES === 0 && length === Math.min(CLUSTER_BYTES, rawBytes - position);
}
