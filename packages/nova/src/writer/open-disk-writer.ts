import { lstat } from 'node:fs/promises';
import { createBaseDirectory } from '@quarry/files/protocol';
import { createCompute } from '@quarry/image/compute';
import { createKeyedSemaphore, createSemaphore, messageOf } from '@quarry/runtime';
import type { AbortOptions, Clock, Logger } from '@quarry/runtime';
import type { NovaApi } from '../nova-api.ts';
import { addBase, checkLink, replaceLink } from './change-bases.ts';
import { changeName } from './change-name.ts';
import { checkRaw } from './check-raw.ts';
import { abandonLink, removeDeadLinks } from './dead-links.ts';
import { OTHER_DOWNLOAD, removeDownloadLock } from './download-lock.ts';
import { resumeIdleLink } from './idle-links.ts';
import { baseFilesOf, exists, findInstancesOn, findSuspects, ignoreMissing } from './instance-files.ts';
import { instanceFilesOf, lazyNameAt, listBaseFiles, listInstances } from './instance-files.ts';
import { readDiskInfo, removeUnfinished } from './instance-files.ts';
import { mayFetchKernel } from './kernels.ts';
import { findLazyProblems } from './lazy-problems.ts';
import { findProblems, type NovaConfig } from './nova-config.ts';
import { findLockHolder } from './nova-locks.ts';
import { findAdditionObstacle, findDiskObstacle, findDownloadObstacle, placeDownload } from './place-download.ts';
import { findHostProblems, type PlaceDeps } from './place-download.ts';
import { createPlacedBases } from './placed-bases.ts';
import { LIMITED_VMDK, refused, refusedBySetting } from './disk-writer.ts';
import type {
  BaseDownload,
  BaseInspection,
  DiskInspection,
  Download,
  BaseImageState,
  DiskWriter,
} from './disk-writer.ts';
import { createRejections } from './rejections.ts';
import { followNova } from './running-nova.ts';
import { setAside } from './set-aside.ts';
import { createUnusedDisks } from './unused-disks.ts';
import { createWatchers } from './watchers.ts';

export interface WriterDeps {
  readonly clock: Clock;
  readonly logger: Logger;
  /**
   * The Nova API client. Its URL and CA certificates must not come from the daemon, which could otherwise forge Nova's
   * responses.
   */
  readonly api: Pick<NovaApi, 'show' | 'check'>;
}

export interface WriterProcess extends DiskWriter {
  /**
   * Deletes the files left by a disk writer that was killed, and resumes watching the files that Nova has not taken
   * over yet. Call this before any other method.
   */
  recover(): Promise<void>;
  close(): Promise<void>;
}

/**
 * Opens the disk writer for the paths in `nova`. The other settings in `nova` apply only until the nova-compute process
 * has been found.
 */
export function openDiskWriter(nova: NovaConfig, { api, ...base }: WriterDeps): WriterProcess {
  const { clock, logger } = base;
  const running = followNova(nova);
  const rejections = createRejections(nova, logger);
  const watchers = createWatchers();
  const placed = createPlacedBases(nova, { ...base, rejections, watchers });
  const unused = createUnusedDisks(nova, { ...base, rejections, watchers });
  const compute = createCompute({ clock });
  /**
   * Serializes calls per image, because they share a temporary file name, and per instance, because they compete for
   * the new name of a stale disk.
   */
  const lock = createKeyedSemaphore(1);
  const deps = { nova, running, api, clock, logger, compute, placed, unused, rejections, watchers, lock };
  /**
   * A `link` action changes the file's mode to that of a base file, and then creates the hard link. `shareDirectory`
   * also changes modes, so it must not run between those two steps.
   */
  const changingModes = createSemaphore(1);
  /** The IDs of the images and instances whose download is currently being replaced. */
  const busy = new Set<string>();

  return {
    inspectDisks: (download) => inspectDisks(deps, download),

    setAside: (instance, tokens, options = {}) =>
      lock(instance, () => setAside({ nova, api }, { instance, tokens }, options), options),

    inspectBase: (download) => inspectBase(deps, download, busy),

    async place(placement, options = {}) {
      const ids = placement.disk ? [placement.image, placement.disk.instance] : [placement.image];
      if (ids.some((id) => busy.has(id))) throw refused(OTHER_DOWNLOAD);
      for (const id of ids) busy.add(id);
      try {
        return await lock(placement.image, () => placeDownload(deps, placement, options), options);
      } finally {
        for (const id of ids) busy.delete(id);
      }
    },

    isCheckingSignature: async ({ image, request }) => placed.isCheckingSignature(baseFilesOf(nova, image), request),
    async findVerdict({ image, request }) {
      const files = baseFilesOf(nova, image);
      if ((await placed.settle(files)) === request) return 'pending';
      const outcome = placed.outcomeOf(files, request);
      return outcome && (outcome.isAccepted ? 'accepted' : 'unused');
    },
    async countRejection({ image, request }) {
      const service = placed.outcomeOf(baseFilesOf(nova, image), request)?.service;
      if (service !== undefined) await rejections.add(image, service);
    },

    inspectBaseImage: (baseImage, options = {}) => inspectBaseImage(deps, baseImage, options),
    addBase: (file, options = {}) => lock(file.image, () => addBase(nova, clock, file, options), options),
    replaceLink: (link, options) => lock(link.image, () => replaceLink(nova, clock, link), options),
    checkLink: (link, options) => lock(link.image, () => checkLink(nova, clock, link), options),
    abandonLink: (link, options) => lock(link.image, () => abandonLink(nova, logger, link), options),
    removeDeadLinks: () => removeDeadLinks(nova, logger),
    shareDirectory: (uid) => changingModes.run(() => createBaseDirectory(nova.baseDirectory, uid)),
    changeName: (change) =>
      change.action === 'link' ? changingModes.run(() => changeName(nova, change)) : changeName(nova, change),
    findInstances: (image) => findInstancesOn(nova, baseFilesOf(nova, image).base, { countsUnreadable: false }),

    checkApi: (options = {}) =>
      api.check(options).catch((error: unknown) => {
        throw refused(messageOf(error));
      }),

    async status() {
      const { instancesPath, baseDirectory } = nova;
      const config = await running.search();
      const lazyProblems = await findLazyProblems(running);
      const problems = await findHostProblems(deps, config);
      return {
        instancesPath,
        baseDirectory,
        host: config.host,
        preallocates: config.preallocates,
        ...(config.route && config.otherDirectory === undefined && { route: config.route }),
        problems,
        lazyProblems,
      };
    },

    async recover() {
      await removeUnfinished(nova);
      for (const files of (await listBaseFiles(nova.baseDirectory).catch(ignoreMissing)) ?? []) {
        if ((await placed.settle(files)) !== undefined) placed.watch(files);
        await resumeIdleLink(deps, files);
      }
      for (const instance of await listInstances(nova)) unused.watch(instance);
    },

    close: async () => void (await Promise.all([watchers.close(), compute.close()])),
  };
}

async function inspectDisks({ nova, unused }: PlaceDeps, { snapshot, instance }: Download): Promise<DiskInspection> {
  // Nova does not download an image that is already in `_base`.
  if (await exists(baseFilesOf(nova, snapshot).base)) return { isSpawning: false, suspects: [] };
  const suspects: string[] = [];
  for (const suspect of await findSuspects(nova, instance))
    if ((await unused.snapshotOf(suspect)) !== snapshot) suspects.push(suspect);
  if (instance === undefined) return { isSpawning: false, suspects };
  const files = instanceFilesOf(nova, instance);
  const isSpawning = (await readDiskInfo(files)) !== undefined && !(await exists(files.disk));
  return { isSpawning, obstacle: await findDiskObstacle(nova, instance), suspects };
}

async function inspectBase(
  deps: PlaceDeps,
  download: BaseDownload,
  busy: ReadonlySet<string>,
): Promise<BaseInspection> {
  const { nova, running, clock, placed } = deps;
  const { image, request, instance, diskFormat } = download;
  const known = { baseDirectory: nova.baseDirectory, host: running.config().host };
  const files = baseFilesOf(nova, image);
  if ((await placed.settle(files)) === request) return { ...known, stage: 'placed' };
  if (await exists(files.base)) return { ...known, stage: 'cached' };
  if (!busy.has(image)) await removeDownloadLock(files.part);
  const holder = await findLockHolder(nova, files.base);
  if (holder === undefined)
    return { ...known, stage: 'unlocked', obstacle: (await findProblems(running.config()))[0]?.message };
  const { host, limitsVmdk } = await running.learnFrom(holder);
  const isLimited = diskFormat === 'vmdk' && limitsVmdk;
  const downloadObstacle = await findDownloadObstacle(deps, files);
  const obstacle = downloadObstacle ?? (isLimited ? LIMITED_VMDK : undefined);
  const lazyProblems = await findLazyProblems(running);
  return {
    ...known,
    stage: 'locked',
    host,
    obstacle,
    isSettingObstacle: isLimited && downloadObstacle === undefined,
    isDownloading: (await exists(files.part)) || (await exists(files.converted)),
    mayBeKernel: obstacle === undefined && (await mayFetchKernel(nova, clock)),
    isInstanceHere: instance !== undefined && (await exists(instanceFilesOf(nova, instance).directory)),
    lazyObstacle: lazyProblems.find(({ isOnlyForGuests }) => !isOnlyForGuests)?.message,
    guestObstacle: lazyProblems[0]?.message,
  };
}

async function inspectBaseImage(
  deps: PlaceDeps,
  { image, diskFormat }: Pick<BaseDownload, 'image' | 'diskFormat'>,
  options: AbortOptions,
): Promise<BaseImageState> {
  const nova = deps.running.config();
  const files = baseFilesOf(nova, image);
  const name = await lazyNameAt(files.base);
  if (name !== undefined) return { kind: 'lazy', name };
  const found = await lstat(files.base).catch(ignoreMissing);
  // Check the lock even if the file exists. When Nova copies a base file from another host, it writes directly to the
  // final name, so the file may be incomplete.
  if ((await findLockHolder(nova, files.base)) !== undefined) {
    if (!found && nova.limitsDownloads)
      throw refusedBySetting(
        'the download of the base image may be waiting for this one, because max_concurrent_disk_ops is set in Nova',
      );
    return { kind: 'locked' };
  }
  if (found) {
    if (!found.isFile()) throw refused("the base image's file in _base is not a regular file");
    // If the base file were not raw, Nova's rebase would change the backing format in the disk's header, and with it
    // the data that the guest reads.
    await checkRaw(files.base, options);
    return { kind: 'file', path: files.base };
  }
  if (diskFormat === 'vmdk' && nova.limitsVmdk) throw refusedBySetting(LIMITED_VMDK);
  const obstacle = await findAdditionObstacle(deps, files);
  if (obstacle !== undefined) throw refused(obstacle);
  return { kind: 'missing' };
}
