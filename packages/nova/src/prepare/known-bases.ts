/**
 * Remembers the digests of base files for as long as the files are provably unchanged since they were scanned. See
 * `VerificationCache` and `BaseClone`.
 */
import { fstat, type BigIntStats } from 'node:fs';
import { open } from 'node:fs/promises';
import { promisify } from 'node:util';
import type { Clock, Verification, VerificationCache } from '@quarry/runtime';
import type { BaseClone } from './base-clone.ts';
import type { DiskDigests } from './compare-disks.ts';

export interface FileDigests {
  readonly rawBytes: number;
  readonly digests: DiskDigests;
}

/** Requires at least one of `verification` and `clone` as proof that the file is unchanged. */
export interface KnownBase extends FileDigests {
  /** The verification of the base file itself, as opposed to that of its clone. */
  verification: Verification | undefined;
  readonly clone: BaseClone | undefined;
}

export interface RecalledDigests extends FileDigests {
  /** The verification that the digests depend on. */
  readonly verification: Verification;
}

export interface KnownBases {
  /** Returns undefined if the open file must be scanned. Does not read any of the file's data. */
  recall(fd: number): Promise<RecalledDigests | undefined>;
  /** Takes ownership of the clone. */
  remember(stats: BigIntStats, base: KnownBase): Promise<void>;
  close(): Promise<void>;
}

/** Enough for the digests of 128 GiB of base file data. */
const MAX_MEMORY_BYTES = 64 * 2 ** 20;
/** Each clone holds two file descriptors. */
const MAX_FILES = 128;
/** After Nova deletes a base file, its clone holds on to the disk space for at most this long. */
const SWEEP_MS = 10_000;

export function createKnownBases(clock: Pick<Clock, 'after'>, verifications: VerificationCache): KnownBases {
  /** Keyed by device and inode, with the most recently used file last. */
  const bases = new Map<string, KnownBase>();
  let cancelSweep: (() => void) | undefined;
  let isClosed = false;

  const usedFractionOf = ({ clone, verification = clone?.verification }: KnownBase): number =>
    verification ? verifications.usedFraction(verification) : Infinity;
  const drop = async (key: string, base: KnownBase | undefined): Promise<undefined> => {
    if (bases.get(key) !== base || !bases.delete(key)) return;
    await Promise.allSettled([base?.clone?.[Symbol.asyncDispose]()]); // errors no longer matter here
  };
  const sweep = async (): Promise<void> => {
    cancelSweep = bases.size > 0 ? clock.after(SWEEP_MS, () => void sweep()) : undefined;
    for (const [key, base] of bases) {
      const isOrphan = await base.clone?.isOrphan().catch(() => true); // drop a file that cannot be checked
      if (isOrphan || usedFractionOf(base) >= 1) await drop(key, base);
    }
  };
  /**
   * Checks whether the base file still matches its clone. If so, records the file's current stamp (see `stampOf`), so
   * that later calls do not have to compare extent maps.
   */
  const isEqual = async (base: KnownBase, clone: BaseClone, fd: number): Promise<boolean> => {
    await using file = await open(`/proc/self/fd/${fd}`);
    const stamp = (await verifications.beforeScan(file))?.stamp;
    if (!(await clone.isEqual())) return false;
    base.verification = stamp === undefined ? undefined : { ...clone.verification, stamp };
    return true;
  };
  const onError = (error: unknown): false => {
    verifications.noteError(error);
    return false;
  };

  return {
    async recall(fd) {
      const stats = await promisify(fstat)(fd, { bigint: true });
      const key = keyOf(stats);
      const base = bases.get(key);
      if (!base) return undefined;
      const isKnown =
        verifications.holds(base.verification, stats) ||
        (base.clone && (await isEqual(base, base.clone, fd).catch(onError)));
      const verification = base.verification ?? base.clone?.verification;
      if (!isKnown || !verification || bases.get(key) !== base) return await drop(key, base);
      bases.delete(key);
      bases.set(key, base);
      return { rawBytes: base.rawBytes, digests: base.digests, verification };
    },
    async remember(stats, base) {
      const key = keyOf(stats);
      const dropping = [drop(key, bases.get(key))];
      bases.set(key, base);
      if (isClosed || usedFractionOf(base) >= 1 || memoryOf([base]) > MAX_MEMORY_BYTES) dropping.push(drop(key, base));
      for (const [oldest, other] of bases)
        if (bases.size > MAX_FILES || memoryOf(bases.values()) > MAX_MEMORY_BYTES) dropping.push(drop(oldest, other));
      if (bases.size > 0) cancelSweep ??= clock.after(SWEEP_MS, () => void sweep());
      await Promise.all(dropping);
    },
    async close() {
      isClosed = true;
      cancelSweep?.();
      await Promise.all([...bases].map(([key, base]) => drop(key, base)));
    },
  };
}

function keyOf({ dev, ino }: BigIntStats): string {
  return `${dev} ${ino}`;
}

function memoryOf(bases: Iterable<KnownBase>): number {
  let bytes = 0;
  for (const base of bases) for (const { digests } of base.digests) bytes += digests.length;
  return bytes;
}
