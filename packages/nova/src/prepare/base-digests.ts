/**
 * Computes the cluster digests of base files from what is on the device. No result outlives its scan, because a block
 * can go bad at any time, and Nova deletes the snapshot that could repair it after the unshelve.
 */
import { constants } from 'node:fs';
import { open, type FileHandle } from 'node:fs/promises';
import type { Compute } from '@quarry/image';
import { unlessAborted, type Abortable } from '@quarry/runtime';
import type { DiskDigests } from './compare-disks.ts';
import { digestFile } from './digest-file.ts';
import { createSharedScans } from './shared-scans.ts';

export interface FileDigests {
  readonly rawBytes: number;
  readonly digests: DiskDigests;
}

export interface BaseDigests {
  /**
   * Scans the file. Concurrent calls share reads, but none uses a read that started before it.
   * @throws the same errors as `digestFile`
   */
  read(path: string, options: Abortable): Promise<FileDigests>;
}

export function createBaseDigests(compute: Pick<Compute, 'digestRanges'>): BaseDigests {
  const scans = createSharedScans<DiskDigests>();
  const scan = async (path: string, { signal }: Abortable): Promise<FileDigests> => {
    await using file = await openBase(path);
    return { rawBytes: (await file.stat()).size, digests: await digestFile(compute, file, { scans, signal }) };
  };
  return { read: (path, options) => unlessAborted(scan(path, options), options) };
}

/** Opens a base file without following symlinks, so it rejects if the path is a link to a lazy file. */
export function openBase(path: string): Promise<FileHandle> {
  return open(path, constants.O_NOFOLLOW);
}
