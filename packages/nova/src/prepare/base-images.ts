/** Provides the base images that serve as backing files for the disks of unshelved instances. */
import { join } from 'node:path';
import type { ImageRef } from '@quarry/content';
import { openImageFile, type FoundManifest } from '@quarry/download';
import { lazyRawPath, novaLazyDirectory } from '@quarry/files/protocol';
import type { GlanceImage } from '@quarry/gateway';
import { createSingleFlight, exists, type Abortable } from '@quarry/runtime';
import type { BaseDownload, BaseFile, BaseImageState } from '../writer/disk-writer.ts';
import { openBase } from './base-digests.ts';
import { checkPartitionTable } from './check-partition-table.ts';
import { digestsOfRawImage, type DiskDigests } from './compare-disks.ts';
import { findFormatObstacle } from './decide.ts';
import { awaitRawImage } from './plan-disk.ts';
import type { PreparerDeps } from './preparer-deps.ts';
import { provideBaseFile } from './provide-base-file.ts';

/** Describes the content that QEMU reads from a base file. */
export interface BackingFile {
  readonly rawBytes: number;
  /**
   * The cluster digests, or the path of the file if it must be scanned first. The digests of a complete file are
   * computed from its actual content, so a corrupt cluster is never mistaken for a cluster of the snapshot. An
   * incomplete lazy file verifies each read itself.
   */
  readonly content: { readonly digests: DiskDigests } | { readonly unread: string };
  /** The path in `_base`, or undefined for a lazy file. */
  readonly path: string | undefined;
}

export interface BaseImages {
  /**
   * Adds the image's base file if it is missing on this host, and describes that file. Concurrent calls for the same
   * image share the work. Rejects with the reason if the image cannot be a disk's backing file.
   */
  provide(image: GlanceImage, options: ProvideOptions): Promise<BackingFile>;
  /**
   * Describes the base file of an image that Glance no longer provides, or resolves to undefined if `_base` has none.
   * Rejects like `provide`, and also for a lazy file that is still incomplete.
   */
  findExisting(
    image: ImageRef,
    options: Omit<ProvideOptions, 'lazyObstacle' | 'snapshotRawImage'>,
  ): Promise<BackingFile | undefined>;
}

interface FileOptions extends Abortable {
  /**
   * The size of the disk, already checked against the flavor. A user can list any image as the base image, so an image
   * larger than this is neither fetched nor read.
   */
  readonly maxBytes: number;
  readonly lazyObstacle: string | undefined;
  readonly snapshotRawImage: FoundManifest;
}

interface ProvideOptions extends FileOptions {
  /** The snapshot whose disk will be backed by the file. Nova holds the snapshot's lock during this call. */
  readonly snapshot: ImageRef;
}

class TooLargeError extends Error {
  readonly rawBytes: number;

  constructor(rawBytes: number) {
    super('the snapshot is smaller than its base image');
    this.rawBytes = rawBytes;
  }
}

function checkSize(rawBytes: number, { maxBytes }: Pick<FileOptions, 'maxBytes'>): void {
  if (rawBytes > maxBytes) throw new TooLargeError(rawBytes);
}

/** Polling interval while Nova holds the image's lock. */
const LOCKED_PAUSE_MS = 200;

export function createBaseImages(deps: PreparerDeps): BaseImages {
  const flights = createSingleFlight<BackingFile>();
  const waiting = new Set<ImageRef>();
  const share = async (image: GlanceImage, options: FileOptions): Promise<BackingFile> => {
    try {
      const file = await flights.run(image.ref, (signal) => provide(deps, image, { ...options, signal }), options);
      checkSize(file.rawBytes, options);
      return file;
    } catch (error) {
      // The shared work may have failed on the size limit of another, smaller disk. Retry with this disk's limit.
      if (error instanceof TooLargeError && error.rawBytes <= options.maxBytes) return await share(image, options);
      throw error;
    }
  };
  /**
   * A user can create snapshots that list each other as their base image, and each unshelve would then wait for Nova's
   * lock on the next snapshot.
   */
  const withoutDeadlock = async <T>(image: ImageRef, snapshot: ImageRef, work: () => Promise<T>): Promise<T> => {
    if (waiting.has(image)) throw new Error('the base image is a snapshot that is being unshelved itself');
    waiting.add(snapshot);
    return await work().finally(() => waiting.delete(snapshot));
  };
  return {
    provide: (image, { snapshot, ...options }) => withoutDeadlock(image.ref, snapshot, () => share(image, options)),
    findExisting: (image, { snapshot, ...options }) =>
      withoutDeadlock(image, snapshot, async () => {
        const file = await findExisting(deps, image, options);
        if (file) checkSize(file.rawBytes, options);
        return file;
      }),
  };
}

/** Waits until Nova has released the image's lock, and returns the state of its base file. */
async function inspect(
  { writer, clock }: PreparerDeps,
  image: Pick<BaseDownload, 'image' | 'diskFormat'>,
  options: Abortable,
): Promise<Exclude<BaseImageState, { kind: 'locked' }>> {
  for (;;) {
    const state = await writer.inspectBaseImage(image, options);
    if (state.kind !== 'locked') return state;
    await clock.sleep(LOCKED_PAUSE_MS, options);
  }
}

async function findExisting(deps: PreparerDeps, image: ImageRef, options: Abortable): Promise<BackingFile | undefined> {
  const state = await inspect(deps, { image }, options);
  if (state.kind === 'missing') return undefined;
  if (state.kind === 'file') return await describeFile(deps, state.path);
  const complete = await describeCompleteLazyFile(deps, state.name);
  if (!complete) throw new Error('its lazy file is still downloading');
  return complete;
}

async function provide(deps: PreparerDeps, image: GlanceImage, options: FileOptions): Promise<BackingFile> {
  for (let hasAdded = false; ; hasAdded = true) {
    const state = await inspect(deps, { image: image.ref, diskFormat: image.diskFormat }, options);
    if (state.kind === 'file') return await describeFile(deps, state.path);
    if (state.kind === 'lazy') return await describeLazyFile(deps, image, state.name, options);
    if (hasAdded) throw new Error('the base image is still missing from _base after it was added');
    await add(deps, image, options);
  }
}

async function add(deps: PreparerDeps, image: GlanceImage, options: FileOptions) {
  const { writer, clock, observer } = deps;
  const startedAtMs = clock.now();
  const beganWallMs = clock.wallMs();
  const obstacle = findFormatObstacle(image);
  if (obstacle !== undefined) throw new Error(`Nova must download the base image itself, because ${obstacle}`);
  const { lazyObstacle, snapshotRawImage } = options;
  let isChecked = false;
  const wanted = {
    image,
    rawImage: await rawImageOf(deps, image, options),
    lazyObstacle,
    mayBeLinked: () => isChecked,
  };
  const verification = deps.cache.chunkFiles?.oldestVerification(wanted.rawImage.manifest.packs);
  const place = async (file: BaseFile): Promise<boolean> => {
    await checkPartitionTable(deps, { baseImage: image, baseRawImage: wanted.rawImage, snapshotRawImage }, options);
    isChecked = true;
    const path = join(novaLazyDirectory(deps.settings.instancesPath), file.name);
    const findDigests = () => describeRawImage(deps, wanted.rawImage, options);
    if (!file.isLazy) await deps.baseDigests.learn(path, { beganWallMs, verification }, findDigests);
    return await writer.addBase(file, options);
  };
  const { placed: isAdded, isLazy, fetchedBytes } = await provideBaseFile(deps, wanted, place, options);
  if (isAdded) observer.placedBase(image, { isLazy, fetchedBytes, durationMs: clock.now() - startedAtMs });
}

async function describeFile({ baseDigests }: PreparerDeps, path: string): Promise<BackingFile> {
  // Open the file instead of calling stat on its path, because an NFS client would return cached attributes.
  await using file = await openBase(path);
  const known = await baseDigests.recall(file);
  return { path, rawBytes: known?.rawBytes ?? (await file.stat()).size, content: known ?? { unread: path } };
}

/** As soon as the complete file exists, reads through the symlink are served from it. */
async function describeCompleteLazyFile(deps: PreparerDeps, name: string): Promise<BackingFile | undefined> {
  const path = lazyRawPath(novaLazyDirectory(deps.settings.instancesPath), name);
  return (await exists(path)) ? { ...(await describeFile(deps, path)), path: undefined } : undefined;
}

async function describeLazyFile(
  deps: PreparerDeps,
  image: GlanceImage,
  name: string,
  options: FileOptions,
): Promise<BackingFile> {
  const complete = await describeCompleteLazyFile(deps, name);
  if (complete) return complete;
  const rawImage = await rawImageOf(deps, image, options);
  if (rawImage.manifest.id !== name) throw new Error('the lazy file of the base image has a different manifest');
  const content = await describeRawImage(deps, rawImage, options);
  return { path: undefined, rawBytes: content.rawBytes, content };
}

async function describeRawImage(deps: PreparerDeps, rawImage: FoundManifest, { signal }: Abortable) {
  const { manifest } = rawImage;
  await using file = openImageFile(deps, rawImage);
  const digests = digestsOfRawImage(manifest, await file.describe(undefined, { signal }));
  return { rawBytes: manifest.imageBytes, digests };
}

async function rawImageOf(deps: PreparerDeps, image: GlanceImage, options: FileOptions): Promise<FoundManifest> {
  // Check the size first if it is already known, because a seeder would read the image from the Glance store to create
  // its raw image.
  if (image.diskFormat === 'raw') checkSize(image.imageBytes, options);
  const rawImage = await awaitRawImage(deps, image, options);
  checkSize(rawImage.manifest.imageBytes, options);
  return rawImage;
}
