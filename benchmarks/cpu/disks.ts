// The images of the benchmark. All data is random, so that nothing is compressed or shared by chance.
import { copyFile, open, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { systemRandom } from '@quarry/runtime';
import type { Abortable } from '@quarry/runtime';
import { runToEnd } from '@quarry/storm';
import { writeRandomDisk } from '../files.ts';

const SECTOR_BYTES = 512;
const CLUSTER_BYTES = 2 ** 16;

export interface BaseImage {
  /** Path of the file that Glance gets. */
  readonly qcow2: string;
  /** Path of the same disk as Nova keeps it in `_base`. */
  readonly raw: string;
  readonly sizeBytes: number;
}

/** The qcow2 file that Nova uploads for a shelved instance. */
export interface Snapshot {
  readonly path: string;
  readonly changedBytes: number;
}

/** Whether the guest has overwritten the cluster with this index, of `count` clusters. */
const changes = {
  /** One cluster: an unshelve has its fixed costs and its pass over the base image, and next to nothing else. */
  unchanged: (index: number, count: number) => index === count - 1,
  /** Seven eighths of the disk, as on a server that has run for long. */
  contiguous: (index: number, count: number) => index >= count / 8,
  scattered: (index: number) => index % 2 === 1,
} as const;

export async function makeBaseImage(directory: string, sizeBytes: number, { signal }: Abortable): Promise<BaseImage> {
  const raw = join(directory, 'base.raw');
  const qcow2 = join(directory, 'base.qcow2');
  await writeRandomDisk(raw, sizeBytes, signal);
  // A seeder refuses to convert a disk whose partition table is random.
  await writeFile(raw, new Uint8Array(SECTOR_BYTES), { flag: 'r+', signal });
  await convertToQcow2(raw, qcow2, { signal });
  return { qcow2, raw, sizeBytes };
}

/** Writes a snapshot with new changes beside the base image. It replaces the last snapshot of its kind. */
export async function makeSnapshot(
  base: BaseImage,
  kind: keyof typeof changes,
  { signal }: Abortable,
): Promise<Snapshot> {
  const raw = `${base.raw}.${kind}`;
  const path = `${base.qcow2}.${kind}`;
  const count = Math.floor(base.sizeBytes / CLUSTER_BYTES);
  const changed = Array.from({ length: count }, (_, index) => index).filter((index) => changes[kind](index, count));
  await copyFile(base.raw, raw);
  await using disk = await open(raw, 'r+');
  for (const index of changed) {
    signal.throwIfAborted();
    await disk.write(systemRandom.bytes(CLUSTER_BYTES), 0, CLUSTER_BYTES, index * CLUSTER_BYTES);
  }
  await convertToQcow2(raw, path, { signal });
  await rm(raw);
  return { path, changedBytes: changed.length * CLUSTER_BYTES };
}

async function convertToQcow2(raw: string, qcow2: string, { signal }: Abortable): Promise<void> {
  await runToEnd(['qemu-img', 'convert', '-f', 'raw', '-O', 'qcow2', raw, qcow2], { signal });
}
