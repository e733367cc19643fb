import { lstat, open, readdir, readlink, realpath, rename, rm, symlink, writeFile } from 'node:fs/promises';
import { basename, join } from 'node:path';
import { isLazyName } from '@quarry/files/protocol';
import { messageOf, syncDirectory, within } from '@quarry/runtime';
import type { Clock, Logger, AbortOptions } from '@quarry/runtime';
import { checkRaw, checkReadable } from './check-raw.ts';
import { claimDownload, OTHER_DOWNLOAD, removeClaim } from './download-claim.ts';
import { baseFilesOf, diskFormatOf, exists, FILE_MODE, ignoreMissing, instanceFilesOf } from './instance-files.ts';
import { findInstancesOn, lazyTargetOf, listBaseFiles, listInstances, ownDirectoryIn } from './instance-files.ts';
import type { BaseFiles } from './instance-files.ts';
import { findBaseProblems, findLazyProblems } from './nova-config.ts';
import type { NovaConfig } from './nova-config.ts';
import { findLockHolder } from './nova-locks.ts';
import { createPlacedBases } from './placed-bases.ts';
import { PlacerError, refused } from './placer.ts';
import type { BasePlacement, BasePlacer, PlaceOptions } from './placer.ts';

interface BasePlacerDeps {
  readonly clock: Clock;
  readonly logger: Logger;
  /** Ids whose files are being written. */
  readonly busy: ReadonlySet<string>;
  /** Runs `work` with these ids in `busy`. Refuses if one of them is there already. */
  readonly exclusively: (ids: readonly string[], work: () => Promise<void>) => Promise<void>;
}

/** Timeout for the first read of a lazy file. */
const FIRST_READ_MS = 20_000;
/** An empty directory of an instance that is older than this is left from a failure. */
const KERNEL_MS = 10 * 60_000;
/** An instance without a kernel has its first file this long after its directory. */
const FIRST_FILE_MS = 250;

/** The part of the placer that puts base files into `_base`. */
export function openBasePlacer(
  nova: NovaConfig,
  deps: BasePlacerDeps,
): BasePlacer & { recover(): Promise<void>; close(): Promise<void> } {
  const { clock, busy, exclusively } = deps;
  const { instancesPath, baseDirectory } = nova;
  const placed = createPlacedBases(nova, deps);

  const findObstacle = async (files: BaseFiles): Promise<string | undefined> => {
    const [problem] = await findBaseProblems(nova);
    if (problem) return problem.says;
    for (const path of [files.part, files.converted, files.base]) if (await exists(path)) return OTHER_DOWNLOAD;
    return placed.wasRejected(files) ? 'Nova has not used the base file of an earlier attempt' : undefined;
  };

  const place = async (placement: BasePlacement, { signal, onBuilt }: PlaceOptions): Promise<void> => {
    const files = baseFilesOf(nova, placement.image);
    const holder = await findLockHolder(nova, files.base);
    if (holder === undefined) throw refused('Nova does not wait for it any more');
    const obstacle = await findObstacle(files);
    if (obstacle !== undefined) throw refused(obstacle);
    try {
      if (placement.isLazy)
        await within(clock, FIRST_READ_MS, signal, (abortOptions) =>
          linkLazyFile(nova, placement, files, abortOptions),
        );
      else await takeFile(nova, placement, files);
      await checkRaw(files.unfinished, { signal });
      signal?.throwIfAborted();
      await using claim = await claimDownload(files.part, clock);
      await claim.seal();
      onBuilt?.();
      await claim.opened({ signal }, () => refuseKernel(files));
      await placed.mark(files, { request: placement.request, holder }, () => rename(files.unfinished, files.part));
    } finally {
      await rm(files.unfinished, { force: true });
      placed.watch(files);
    }
    await syncDirectory(baseDirectory);
  };

  return {
    async lookAtBase({ image, request, instance, diskFormat }) {
      const files = baseFilesOf(nova, image);
      if ((await placed.settle(files)) === request) return { stage: 'placed', baseDirectory };
      if (await exists(files.base)) return { stage: 'cached', baseDirectory };
      if (!busy.has(image)) await removeClaim(files.part);
      if ((await findLockHolder(nova, files.base)) === undefined)
        return { stage: 'unlocked', baseDirectory, obstacle: (await findBaseProblems(nova))[0]?.says };
      let obstacle = await findObstacle(files);
      const isDownloading = (await exists(files.part)) || (await exists(files.converted));
      if (diskFormat === 'vmdk' && nova.limitsVmdk) obstacle ??= 'Nova checks it against vmdk_allowed_types';
      if (obstacle === undefined && (await mayFetchKernel(nova, clock)))
        obstacle = 'Nova may use it as a kernel or a ramdisk';
      const isUnshelved = instance !== undefined && (await exists(instanceFilesOf(nova, instance).directory));
      const [lazyProblem] = await findLazyProblems(nova);
      const lazyObstacle = isUnshelved ? 'it is the snapshot of an instance on this host' : lazyProblem?.says;
      return { stage: 'locked', baseDirectory, obstacle, isDownloading, lazyObstacle };
    },

    placeBase: (placement, options = {}) => exclusively([placement.image], () => place(placement, options)),

    async replaceLink({ image, lazyName, ...file }) {
      const files = baseFilesOf(nova, image);
      const isLink = async (path: string): Promise<boolean> =>
        (await lstat(path).catch(ignoreMissing))?.isSymbolicLink() === true &&
        (await readlink(path).catch(ignoreMissing)) === lazyTargetOf(lazyName);
      // In the order in which the link is renamed.
      if ((await isLink(files.unfinished)) || (await isLink(files.part))) throw refused('Nova has not accepted it yet');
      if (!(await isLink(files.base))) return false;
      await exclusively([image], async () => {
        try {
          await takeFile(nova, file, files);
          await checkRaw(files.unfinished, {});
          // If Nova deletes the link after this test, it gets the same base file back and deletes that later.
          if (await isLink(files.base)) await rename(files.unfinished, files.base);
        } finally {
          await rm(files.unfinished, { force: true });
        }
        await syncDirectory(baseDirectory);
      });
      return true;
    },

    findInstances: (image) => findInstancesOn(nova, baseFilesOf(nova, image).base),

    async baseStatus() {
      const [problems, lazyProblems] = await Promise.all([findBaseProblems(nova), findLazyProblems(nova)]);
      return { instancesPath, baseDirectory, problems, lazyProblems };
    },

    async recover() {
      for (const files of (await listBaseFiles(baseDirectory).catch(ignoreMissing)) ?? [])
        if ((await placed.settle(files)) !== undefined) placed.watch(files);
    },

    close: () => placed.close(),
  };
}

type NamedFile = Pick<BasePlacement, 'name' | 'rawBytes'>;

/** Moves a complete file to the unfinished name. It is examined there, where the daemon cannot exchange it. */
async function takeFile({ baseDirectory }: NovaConfig, file: NamedFile, { unfinished }: BaseFiles): Promise<void> {
  if (!/^[.]?\w[\w.-]*$/.test(file.name)) throw badName(file.name);
  // A directory cannot replace a file. So the placer never has to delete a tree in which the daemon can plant links.
  await writeFile(unfinished, '', { flag: 'wx' });
  await rename(join(ownDirectoryIn(baseDirectory), file.name), unfinished);
  await checkFile(unfinished, file);
  await using opened = await open(unfinished, 'r');
  // Nova opens its download for writing. Other users than the owner must fail at that. For the owner, see `mark`.
  if ((((await opened.stat()).mode & 0o7777) | 0o200) !== FILE_MODE) throw refused(`${file.name} has the wrong mode`);
  await opened.sync();
}

/** Creates a link with the unfinished name, if the lazy file can be read. */
async function linkLazyFile(
  { baseDirectory }: NovaConfig,
  file: NamedFile,
  { unfinished }: BaseFiles,
  abortOptions: AbortOptions,
): Promise<void> {
  if (!isLazyName(file.name)) throw badName(file.name);
  const target = lazyTargetOf(file.name);
  const path = join(await realpath(baseDirectory), target);
  await checkReadable(path, abortOptions).catch((error: unknown) => {
    throw refused(`cannot read the lazy file. Does quarry-files.service run? ${messageOf(error).trim()}`);
  });
  if ((await realpath(path)) !== path) throw refused(`${path} leads to another file`);
  await checkFile(path, file);
  await symlink(target, unfinished);
}

async function checkFile(path: string, { name, rawBytes }: NamedFile): Promise<void> {
  const found = await lstat(path);
  if (!found.isFile() || found.size !== rawBytes) throw refused(`${name} is not a regular file of ${rawBytes} bytes`);
}

function badName(name: string): PlacerError {
  return new PlacerError('PLACER_BAD_REQUEST', `${JSON.stringify(name)} is not the name of a base file`);
}

/**
 * Nova holds the same lock for a kernel or a ramdisk, which it keeps as they are. It fetches them first, so the
 * directory of that instance has no other file yet, and `disk.info` does not name a root disk.
 */
async function mayFetchKernel(nova: NovaConfig, clock: Clock): Promise<boolean> {
  if (!(await hasEmptyInstance(nova, clock))) return false;
  await clock.sleep(FIRST_FILE_MS);
  return await hasEmptyInstance(nova, clock);
}

async function hasEmptyInstance(nova: NovaConfig, clock: Clock): Promise<boolean> {
  const looking = (await listInstances(nova)).map(async (instance) => {
    const files = instanceFilesOf(nova, instance);
    if ((await readdir(files.directory)).some((name) => name !== 'kernel' && name !== 'disk.info')) return false;
    const isFresh = (await lstat(files.directory)).mtimeMs > clock.wallMs() - KERNEL_MS;
    return isFresh && (await diskFormatOf(files)) === undefined;
  });
  return (await Promise.all(looking.map((found) => found.catch(() => false)))).includes(true);
}

/**
 * Nova writes the kernel of a rescue image straight to its name in `_base`. Without that file Nova fails, also if a
 * proxy turns the broken download into an empty one.
 */
async function refuseKernel({ base }: BaseFiles): Promise<void> {
  if ((await lstat(base).catch(ignoreMissing))?.size !== 0) return;
  await rm(base, { force: true });
  throw new PlacerError('PLACER_NO_DOWNLOAD', `Nova uses ${basename(base)} as a kernel or a ramdisk`);
}
