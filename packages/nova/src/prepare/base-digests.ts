/**
 * The digests of base files, from their bytes. They are used again for an hour while the kernel reports no change of the
 * file. That misses only damage below the file system. No program can set a ctime: see inode(7).
 */
import { constants, fstat, type BigIntStats } from 'node:fs';
import { open, statfs, type FileHandle } from 'node:fs/promises';
import { promisify } from 'node:util';
import { limits, type DigestRanges } from '@quarry/content';
import type { Compute } from '@quarry/image';
import { CLUSTER_BYTES } from '@quarry/qcow2';
import { createExpiringMap, createSingleFlight, type Abortable, type Clock, type FileRange } from '@quarry/runtime';
import { digestAt, type DiskDigests } from './compare-disks.ts';
import { digestFile } from './digest-file.ts';

export interface FileDigests {
  readonly rawBytes: number;
  readonly digests: DiskDigests;
}

export interface BaseDigests {
  /** The digests of an earlier pass over this file. Undefined: it needs a new one. */
  recall(stats: BigIntStats): FileDigests | undefined;
  /**
   * Recalls the digests, or makes a pass. Calls that overlap share it, unless the file has changed between them.
   * @throws as `digestFile`
   */
  read(path: string, options: Abortable): Promise<FileDigests>;
  /** Like `Compute.digestRanges`, but it does not read the clusters of a file whose digests it can recall. */
  readonly digestRanges: DigestRanges;
}

interface Pass extends FileDigests {
  readonly stamp: string;
  readonly beganMs: number;
}

const KEPT_MS = 3_600_000;
/** A write within the same tick of the file system's clock would keep the ctime. Some tick only every two seconds. */
const MIN_AGE_MS = 2000;
/** The types of ext4, XFS and btrfs in statfs(2). On tmpfs, a write through a mapping can keep the ctime. */
const RELIABLE_TYPES = new Set([0xef53, 0x58465342, 0x9123683e]);
/** Enough for base files with 128 GiB of data. */
const MAX_MEMORY_BYTES = 64 * 2 ** 20;

export function createBaseDigests(deps: {
  readonly clock: Clock;
  readonly compute: Pick<Compute, 'digestRanges'>;
}): BaseDigests {
  const { clock, compute } = deps;
  const flights = createSingleFlight<FileDigests>();
  /** The last pass over each inode. */
  const passes = createExpiringMap<string, Pass>(clock, { keepMs: KEPT_MS, maxWeight: MAX_MEMORY_BYTES });

  const recall: BaseDigests['recall'] = (stats) => {
    const pass = passes.get(inodeOf(stats));
    return pass?.stamp === stampOf(stats) && clock.now() - pass.beganMs < KEPT_MS ? pass : undefined;
  };
  const makePass = async (path: string, signal: AbortSignal): Promise<FileDigests> => {
    await using file = await openBase(path);
    const beganMs = clock.now();
    const wallMs = clock.wallMs();
    const stats = await file.stat({ bigint: true });
    const isOld = wallMs - Number(stats.ctimeMs) > MIN_AGE_MS;
    const isSettled = isOld && (await hasReliableCtime(path)) && (await protectPages(file));
    const found = { rawBytes: Number(stats.size), digests: await digestFile(compute, file, { signal }) };
    const memoryBytes = found.digests.reduce((sum, { digests }) => sum + digests.length, 0);
    if (isSettled && memoryBytes <= MAX_MEMORY_BYTES)
      passes.set(inodeOf(stats), { ...found, stamp: stampOf(stats), beganMs }, memoryBytes);
    return found;
  };

  return {
    recall,
    async read(path, options) {
      const stats = await statBase(path);
      return recall(stats) ?? (await flights.run(stampOf(stats), (signal) => makePass(path, signal), options));
    },
    async digestRanges(ranges) {
      const [first] = ranges;
      const isOneFile = first !== undefined && ranges.every(({ fd }) => fd === first.fd);
      const file = isOneFile ? recall(await promisify(fstat)(first.fd, { bigint: true })) : undefined;
      if (!file || !ranges.every((range) => isCluster(range, file))) return await compute.digestRanges(ranges);
      const digests = new Uint8Array(ranges.length * limits.digestBytes);
      for (const [i, { position }] of ranges.entries())
        digests.set(digestAt(file.digests, position / CLUSTER_BYTES) ?? [], i * limits.digestBytes);
      return digests;
    },
  };
}

/** Rejects for a link, which leads to a lazy file. */
export function openBase(path: string): Promise<FileHandle> {
  return open(path, constants.O_NOFOLLOW);
}

/** Opens the file, because an NFS client would otherwise answer from its cache. */
export async function statBase(path: string): Promise<BigIntStats> {
  await using file = await openBase(path);
  return await file.stat({ bigint: true });
}

/** Whether the file system of a path is known to set the ctime for each change. */
export async function hasReliableCtime(path: string): Promise<boolean> {
  return RELIABLE_TYPES.has((await statfs(path)).type);
}

/** A write through a mapping sets the ctime only if its page is clean. Resolves to false if the sync fails. */
function protectPages(file: FileHandle): Promise<boolean> {
  return file.datasync().then(
    () => true,
    () => false, // the pass still counts for this unshelve
  );
}

function inodeOf({ dev, ino }: BigIntStats): string {
  return `${dev} ${ino}`;
}

function stampOf({ dev, ino, size, ctimeNs }: BigIntStats): string {
  return `${dev} ${ino} ${size} ${ctimeNs}`;
}

function isCluster({ position, length }: FileRange, { rawBytes }: FileDigests): boolean {
  return position % CLUSTER_BYTES === 0 && length === Math.min(CLUSTER_BYTES, rawBytes - position);
}
