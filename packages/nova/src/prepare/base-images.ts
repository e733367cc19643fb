/** Provides the base images that serve as backing files for the disks of unshelved instances. */
import type { ImageRef, Manifest } from '@quarry/content';
import { openImageFile, type FoundManifest, type ImageFile } from '@quarry/download';
import { lazyRawPath, novaLazyDirectory } from '@quarry/files/protocol';
import type { GlanceImage } from '@quarry/gateway';
import { chunksInImage, chunksInSets, findAbsentRanges, selectRanges, verifyCached } from '@quarry/image';
import type { ImageRange } from '@quarry/image';
import { createSingleFlight, exists, unlessAborted, type Abortable } from '@quarry/runtime';
import type { BaseDownload, BaseFile, BaseImageState } from '../writer/disk-writer.ts';
import { openBase } from './base-digests.ts';
import { checkPartitionTable } from './check-partition-table.ts';
import { digestsOfRawImage, withUnreadable, type DiskDigests } from './compare-disks.ts';
import { findFormatObstacle } from './decide.ts';
import { awaitRawImage } from './plan-disk.ts';
import type { PreparerDeps } from './preparer-deps.ts';
import { provideBaseFile } from './provide-base-file.ts';
import { createSharedScans, type SharedScans } from './shared-scans.ts';

/** Describes the content that QEMU reads from a base file. */
export interface BackingFile {
  readonly rawBytes: number;
  /**
   * The digests of clusters that this unshelve has already verified, or the path of the file if it must be scanned.
   * Either way, a corrupt cluster is never mistaken for a cluster of the snapshot.
   */
  readonly content: { readonly digests: DiskDigests } | { readonly unread: string };
  /** The path in `_base`, or undefined for a lazy file. */
  readonly path: string | undefined;
}

export interface BaseImages {
  /**
   * Adds the image's base file if it is missing on this host, and describes that file. Concurrent calls for the same
   * image share the download. Rejects with the reason if the image cannot be a disk's backing file.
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
  const flights = createSingleFlight<PresentFile>();
  const cacheScans = createSharedScans<unknown>();
  const waiting = new Set<ImageRef>();
  const share = async (image: GlanceImage, options: FileOptions): Promise<BackingFile> => {
    let isFirst = false;
    const start = (signal: AbortSignal): Promise<PresentFile> => {
      isFirst = true;
      return ensurePresent(deps, image, { ...options, signal });
    };
    try {
      const { state, added } = await flights.run(image.ref, start, options);
      // An unshelve that joined later scans the new file itself, because parts of it may have been read back earlier.
      const verified = isFirst && added?.isWritten ? added.rawImage : undefined;
      const file =
        state.kind === 'lazy'
          ? await describeLazyFile(deps, image, { ...state, cached: added?.cached ?? [], cacheScans }, options)
          : await describeWholeFile(deps, state.path, verified, options);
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
  if (state.kind === 'file') return await describeFile(state.path);
  const complete = await describeCompleteLazyFile(deps, state.name);
  if (!complete) throw new Error('its lazy file is still downloading');
  return complete;
}

interface PresentFile {
  readonly state: Extract<BaseImageState, { kind: 'file' | 'lazy' }>;
  /** Set if the file was missing. */
  readonly added: AddedFile | undefined;
}

async function ensurePresent(deps: PreparerDeps, image: GlanceImage, options: FileOptions): Promise<PresentFile> {
  const wanted = { image: image.ref, diskFormat: image.diskFormat };
  const before = await inspect(deps, wanted, options);
  const added = before.kind === 'missing' ? await add(deps, image, options) : undefined;
  const state = added ? await inspect(deps, wanted, options) : before;
  if (state.kind === 'missing') throw new Error('the base image is still missing from _base after it was added');
  return { state, added };
}

/** `verified` is the raw image against which this unshelve has already verified the file, if any. */
async function describeWholeFile(
  deps: PreparerDeps,
  path: string,
  verified: FoundManifest | undefined,
  options: Abortable,
): Promise<BackingFile> {
  if (!verified) return await describeFile(path);
  await using file = openImageFile(deps, verified);
  const digests = digestsOfRawImage(file.manifest, await file.describe(undefined, options));
  return { path, rawBytes: file.manifest.imageBytes, content: { digests } };
}

interface AddedFile {
  readonly rawImage: FoundManifest;
  /** Whether the file in `_base` is the whole file that this call wrote, and has read back from the device. */
  readonly isWritten: boolean;
  /** The ranges that were cached beforehand. A lazy file may since have found some of them corrupt and dropped them. */
  readonly cached: readonly ImageRange[];
}

async function add(deps: PreparerDeps, image: GlanceImage, options: FileOptions): Promise<AddedFile> {
  const { writer, clock, observer } = deps;
  const startedAtMs = clock.now();
  const obstacle = findFormatObstacle(image);
  if (obstacle !== undefined) throw new Error(`Nova must download the base image itself, because ${obstacle}`);
  const { lazyObstacle, snapshotRawImage, signal } = options;
  let isChecked = false;
  const rawImage = await rawImageOf(deps, image, options);
  const cached = findCachedRanges(deps, rawImage.manifest);
  // `ImageFile.link` reads back only the chunks that arrived before it was called.
  const prefill = async (file: ImageFile): Promise<void> => void (await file.fill(undefined, { signal }));
  const wanted = { image, rawImage, lazyObstacle, prefill, mayBeLinked: () => isChecked };
  const place = async (file: BaseFile): Promise<boolean> => {
    await checkPartitionTable(deps, { baseImage: image, baseRawImage: rawImage, snapshotRawImage }, options);
    isChecked = true;
    return await writer.addBase(file, options);
  };
  const { placed: isAdded, isLazy, fetchedBytes } = await provideBaseFile(deps, wanted, place, options);
  if (isAdded) {
    observer.replacedDownload(image);
    observer.placedBase(image, { isLazy, fetchedBytes, durationMs: clock.now() - startedAtMs });
  }
  return { rawImage, isWritten: isAdded && !isLazy, cached };
}

function findCachedRanges({ cache }: PreparerDeps, manifest: Manifest): ImageRange[] {
  return selectRanges(manifest, chunksInSets(new Map(manifest.packs.map((pack) => [pack, cache.present(pack)]))));
}

async function describeFile(path: string): Promise<BackingFile> {
  // Open the file instead of calling stat on its path, because an NFS client would return cached attributes.
  await using file = await openBase(path);
  return { path, rawBytes: (await file.stat()).size, content: { unread: path } };
}

/** As soon as the complete file exists, reads through the symlink are served from it. */
async function describeCompleteLazyFile(deps: PreparerDeps, name: string): Promise<BackingFile | undefined> {
  const path = lazyRawPath(novaLazyDirectory(deps.settings.instancesPath), name);
  return (await exists(path)) ? { ...(await describeFile(path)), path: undefined } : undefined;
}

/**
 * An incomplete lazy file verifies each read, but that is too late if this host's cache has the last copy of a chunk. The
 * cached chunks are therefore verified now, while the snapshot can still supply the clusters of a corrupt one.
 */
async function describeLazyFile(
  deps: PreparerDeps,
  image: GlanceImage,
  lazy: Pick<AddedFile, 'cached'> & { readonly name: string; readonly cacheScans: SharedScans<unknown> },
  options: FileOptions,
): Promise<BackingFile> {
  const complete = await describeCompleteLazyFile(deps, lazy.name);
  if (complete) return complete;
  const rawImage = await rawImageOf(deps, image, options);
  const { manifest } = rawImage;
  if (manifest.id !== lazy.name) throw new Error('the lazy file of the base image has a different manifest');
  const { signal } = options;
  const cached = findCachedRanges(deps, manifest);
  await using file = openImageFile(deps, rawImage);
  const descriptorOf = await file.describe(undefined, { signal });
  // Other unshelves may share a read, so this one's signal must not interrupt it.
  const verifying = { descriptorOf, isOld: chunksInImage(manifest) };
  const parts = new Map(manifest.packs.map((pack) => [pack, () => verifyCached(deps, { packs: [pack] }, verifying)]));
  await unlessAborted(lazy.cacheScans.run(manifest.id, parts, { signal }), { signal });
  const lost = [lazy.cached, cached].flatMap((ranges) => findAbsentRanges(deps.cache, manifest, ranges));
  const digests = withUnreadable(digestsOfRawImage(manifest, descriptorOf), lost);
  return { path: undefined, rawBytes: manifest.imageBytes, content: { digests } };
}

async function rawImageOf(deps: PreparerDeps, image: GlanceImage, options: FileOptions): Promise<FoundManifest> {
  // Check the size first if it is already known, because a seeder would read the image from the Glance store to create
  // its raw image.
  if (image.diskFormat === 'raw') checkSize(image.imageBytes, options);
  const rawImage = await awaitRawImage(deps, image, options);
  checkSize(rawImage.manifest.imageBytes, options);
  return rawImage;
}
