import { link, rename, rm } from 'node:fs/promises';
import { syncDirectory, type Clock } from '@quarry/runtime';
import { describeNovaProcess } from '../nova-process.ts';
import { lockDownload, OTHER_DOWNLOAD } from './download-lock.ts';
import { baseFilesOf, diskFormatOf, exists, instanceFilesOf, type BaseFiles } from './instance-files.ts';
import { refuseKernel } from './kernels.ts';
import { findProblems, findProcessProblems, isInside, type NovaConfig } from './nova-config.ts';
import { findLockHolder } from './nova-locks.ts';
import type { PlacedBases } from './placed-bases.ts';
import { refused, type NewDisk, type Placement, type PlaceOptions } from './placer.ts';
import { takeFile } from './take-file.ts';
import type { UnusedDisks } from './unused-disks.ts';
import { writeDisk } from './write-disk.ts';

export interface PlaceDeps {
  readonly nova: NovaConfig;
  readonly clock: Clock;
  readonly placed: PlacedBases;
  readonly unused: UnusedDisks;
}

/** See `Placer.place`. The caller runs one call for an image or an instance at a time. */
export async function placeDownload(deps: PlaceDeps, placement: Placement, options: PlaceOptions): Promise<void> {
  const { nova, clock, placed, unused } = deps;
  const { image, request, disk } = placement;
  const { signal, onBuilt } = options;
  const files = baseFilesOf(nova, image);
  const ofInstance = disk && instanceFilesOf(nova, disk.instance);
  const holder = await findLockHolder(nova, files.base);
  if (holder === undefined) throw refused('Nova does not wait for it any more');
  const obstacle =
    (await findDownloadObstacle(deps, files, holder)) ?? (disk && (await findDiskObstacle(nova, disk.instance)));
  if (obstacle !== undefined) throw refused(obstacle);
  try {
    await takeFile(nova, clock, placement, { signal });
    if (disk) await buildDisk(deps, placement, disk, options);
    signal?.throwIfAborted();
    await using partLock = await lockDownload(files.part, clock);
    await partLock.makeWriteOnly();
    onBuilt?.();
    await partLock.opened({ signal }, () => refuseKernel(files));
    // The base file comes first: without the disk, Nova creates one with the same content itself.
    await placed.mark(files, { request, holder }, () => rename(files.unfinished, files.part));
    if (ofInstance) await link(ofInstance.unfinished, ofInstance.disk); // unlike rename, this never replaces a disk
  } finally {
    await rm(files.unfinished, { force: true });
    if (ofInstance) await rm(ofInstance.unfinished, { force: true });
    placed.watch(files);
    if (disk) unused.watch(disk.instance);
  }
  const directories = ofInstance ? [ofInstance.directory, nova.instancesPath] : [];
  await Promise.all([nova.baseDirectory, ...directories].map(syncDirectory));
}

/** Writes the disk with its unfinished name. */
async function buildDisk({ nova, unused }: PlaceDeps, placement: Placement, disk: NewDisk, options: PlaceOptions) {
  const backingFile = disk.original === undefined ? undefined : baseFilesOf(nova, disk.original).base;
  const path = instanceFilesOf(nova, disk.instance).unfinished;
  await writeDisk({ path, virtualBytes: placement.rawBytes, backingFile }, disk, options);
  if (backingFile !== undefined && !(await exists(backingFile))) throw refused('Nova has deleted its original image');
  await unused.mark(disk.instance, placement.image, { hasBackingFile: backingFile !== undefined });
}

/** Why no base file may be added for this image, as a clause. Undefined: it may. */
export async function findAdditionObstacle({ nova, placed }: PlaceDeps, files: BaseFiles): Promise<string | undefined> {
  const [problem] = await findProblems(nova);
  if (problem) return problem.message;
  return placed.wasRejected(files) ? 'Nova has not used the base file of an earlier attempt' : undefined;
}

/** Why the download of the process `holder` cannot be replaced, as a clause. Undefined: it can. */
export async function findDownloadObstacle(
  deps: PlaceDeps,
  files: BaseFiles,
  holder: string,
): Promise<string | undefined> {
  for (const path of [files.part, files.converted, files.base]) if (await exists(path)) return OTHER_DOWNLOAD;
  const [problem] = findProcessProblems([await describeNovaProcess(holder)]);
  return problem?.message ?? (await findAdditionObstacle(deps, files));
}

/** Why this instance cannot get a disk, as a clause. Undefined: it can. */
export async function findDiskObstacle(nova: NovaConfig, instance: string): Promise<string | undefined> {
  const files = instanceFilesOf(nova, instance);
  const format = await diskFormatOf(files);
  if (format === undefined) return 'Nova is not creating a disk for this instance';
  if (format !== 'qcow2') return `Nova creates the disk as ${format}`;
  if (await exists(files.disk)) return 'the instance has a disk';
  return (await isInside(files.directory, nova.instancesPath))
    ? undefined
    : 'the directory of the instance is elsewhere';
}
