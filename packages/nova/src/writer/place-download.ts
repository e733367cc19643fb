import { link, rename, rm } from 'node:fs/promises';
import { syncDirectory } from '@quarry/runtime';
import { identifyService } from '../nova-process.ts';
import { touchBaseFile } from './backing-links.ts';
import { buildDisk, type DiskDeps } from './build-disk.ts';
import { isNonstandardDisk } from './check-raw.ts';
import { lockDownload, OTHER_DOWNLOAD } from './download-lock.ts';
import { baseFilesOf, exists, instanceFilesOf, readDiskInfo } from './instance-files.ts';
import type { BaseFiles, NovaPaths } from './instance-files.ts';
import { markIdleLink, type IdleLinkDeps } from './idle-links.ts';
import { hasOpenedKernel, placeKernel } from './kernels.ts';
import { findProblems, isInside, type NovaConfig } from './nova-config.ts';
import { findLockHolder } from './nova-locks.ts';
import type { PlacedBases } from './placed-bases.ts';
import { refused, type HostProblem, type Placement, type PlaceOptions, type Unconfirmed } from './disk-writer.ts';
import type { Rejections } from './rejections.ts';
import type { RunningNova } from './running-nova.ts';
import { takeFile } from './take-file.ts';

export interface PlaceDeps extends DiskDeps, IdleLinkDeps {
  readonly running: RunningNova;
  readonly placed: PlacedBases;
  readonly rejections: Rejections;
}

/** See `DiskWriter.place`. The caller must serialize calls per image and per instance. */
export async function placeDownload(
  deps: PlaceDeps,
  placement: Placement,
  options: PlaceOptions,
): Promise<Unconfirmed | undefined> {
  const { nova, clock, placed, unused, rejections } = deps;
  const { image, request, disk } = placement;
  const { signal, onBuilt, onCloned } = options;
  const files = baseFilesOf(nova, image);
  const ofInstance = disk && instanceFilesOf(nova, disk.instance);

  // 1. Nova must hold the image's lock, and must not have started the download or the disk.
  const holder = await findLockHolder(nova, files.base);
  if (holder === undefined) throw refused('Nova is no longer waiting for this image');
  const { host, preallocates: isPreallocated } = await deps.running.learnFrom(holder);
  const obstacle = (await findDownloadObstacle(deps, files)) ?? (disk && (await findDiskObstacle(nova, disk.instance)));
  if (obstacle !== undefined) throw refused(obstacle);
  let unconfirmed: Unconfirmed | undefined;
  let service: string | undefined;
  try {
    // 2. Build both files under temporary names. `buildDisk` confirms the unshelve with the Nova API.
    await takeFile(nova, clock, placement, { signal });
    if (disk) unconfirmed = await buildDisk(deps, { ...placement, disk, host, isPreallocated }, { signal, onCloned });
    if (disk?.baseImage !== undefined) await touchBaseFile(baseFilesOf(nova, disk.baseImage).base, clock);
    // Nova rejects a nonstandard partition table with or without Quarry.
    service = (await isNonstandardDisk(files.unfinished)) ? undefined : await identifyService(holder);
    signal?.throwIfAborted();

    // 3. Let Nova open and truncate its download file. After `onBuilt`, a failure also fails Nova's operation.
    if (disk && placement.isLazy) await markIdleLink(deps, { image, instance: disk.instance });
    const partLock = await lockDownload(files.part, clock);
    placed.begin(files, request, partLock);
    await partLock.makeWriteOnly();
    onBuilt?.();
    await partLock
      .opened({ signal }, () => hasOpenedKernel(files))
      .catch(async (error: unknown) => {
        if (service !== undefined && (await partLock.wasIgnored())) await rejections.add(image, service);
        throw error;
      });
    if (await hasOpenedKernel(files)) {
      await placeKernel(files, placement.diskFormat);
      return undefined;
    }

    // 4. Move the base file into place before the disk. If the disk never follows, Nova creates one with the same
    //    content from the base file.
    await placed.mark(files, { request, holder, service }, () => rename(files.unfinished, files.part));
    // Unlike `rename`, `link` fails instead of overwriting an existing disk.
    if (ofInstance && !unconfirmed) await link(ofInstance.unfinished, ofInstance.disk);
  } finally {
    await rm(files.unfinished, { force: true });
    if (ofInstance) await rm(ofInstance.unfinished, { force: true });
    placed.watch(files);
    if (disk) unused.watch(disk.instance, service);
  }

  // 5. Make the new names durable before Nova continues and deletes the snapshot.
  const directories = ofInstance ? [ofInstance.directory, nova.instancesPath] : [];
  await Promise.all([nova.baseDirectory, ...directories].map(syncDirectory));
  return unconfirmed;
}

/** Returns the problems that prevent all base files and disks on this host. */
export async function findHostProblems({ rejections }: PlaceDeps, config: NovaConfig): Promise<readonly HostProblem[]> {
  return [...(await findProblems(config)), ...(await rejections.findProblems())];
}

/** Returns a clause that explains why a base file must not be added for this image, or undefined if it can be added. */
export async function findAdditionObstacle(deps: PlaceDeps, files: BaseFiles): Promise<string | undefined> {
  const [problem] = await findHostProblems(deps, deps.running.config());
  if (problem) return problem.message;
  return deps.placed.wasRejected(files) ? 'Nova did not use the base file from an earlier attempt' : undefined;
}

/** Returns a clause that explains why Nova's download cannot be replaced, or undefined if it can. */
export async function findDownloadObstacle(deps: PlaceDeps, files: BaseFiles): Promise<string | undefined> {
  for (const path of [files.part, files.converted, files.base]) if (await exists(path)) return OTHER_DOWNLOAD;
  return await findAdditionObstacle(deps, files);
}

/** Returns a clause that explains why a disk cannot be prepared for this instance, or undefined if it can. */
export async function findDiskObstacle(nova: NovaPaths, instance: string): Promise<string | undefined> {
  const files = instanceFilesOf(nova, instance);
  const format = (await readDiskInfo(files))?.format;
  if (format === undefined) return 'Nova is not creating a disk for this instance';
  if (format !== 'qcow2') return `Nova is creating the disk as ${format}`;
  if (await exists(files.disk)) return 'the instance already has a disk';
  return (await isInside(files.directory, nova.instancesPath))
    ? undefined
    : "the instance's directory is outside instances_path";
}
