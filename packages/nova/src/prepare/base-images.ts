/** The base images of unshelved instances, as the backing files of their disks. */
import { join } from 'node:path';
import type { ImageRef } from '@quarry/content';
import { openImageFile, type FoundManifest } from '@quarry/download';
import { lazyRawPath, novaLazyDirectory } from '@quarry/files/protocol';
import type { GlanceImage } from '@quarry/gateway';
import { createSingleFlight, exists, type Abortable } from '@quarry/runtime';
import type { BaseFile } from '../writer/disk-writer.ts';
import { openBase } from './base-digests.ts';
import { digestsOfRawImage, type DiskDigests } from './compare-disks.ts';
import { findFormatObstacle } from './decide.ts';
import { awaitRawImage } from './plan-disk.ts';
import type { PreparerDeps } from './preparer-deps.ts';
import { provideBaseFile } from './provide-base-file.ts';

/** What QEMU reads from a base file. */
export interface BackingFile {
  readonly rawBytes: number;
  /**
   * The digests, or else the path of the file that needs a pass. Those of a complete file come from its bytes, so a
   * damaged cluster never counts as that of a snapshot. An incomplete lazy file verifies each read.
   */
  readonly content: { readonly digests: DiskDigests } | { readonly unread: string };
  /** In `_base`. Undefined for a lazy file. */
  readonly path: string | undefined;
}

export interface BaseImages {
  /**
   * Adds the base file of an image if the host lacks it, and describes that file. Calls for one image that overlap
   * share this work. Rejects with the reason why no disk can lie on the image.
   */
  provide(image: GlanceImage, options: ProvideOptions): Promise<BackingFile>;
}

interface FileOptions extends Abortable {
  /** Size of the disk, which the flavor can hold. A user can name any image, so a larger one is not fetched or read. */
  readonly maxBytes: number;
  readonly lazyObstacle: string | undefined;
}

interface ProvideOptions extends FileOptions {
  /** The image whose disk will lie on the file. Nova holds its lock meanwhile. */
  readonly snapshot: ImageRef;
}

class TooLargeError extends Error {
  readonly rawBytes: number;

  constructor(rawBytes: number) {
    super('it is smaller than its base image');
    this.rawBytes = rawBytes;
  }
}

function checkSize(rawBytes: number, { maxBytes }: FileOptions): void {
  if (rawBytes > maxBytes) throw new TooLargeError(rawBytes);
}

/** Pause between two looks while Nova has the lock of the image. */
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
      // The shared work may have had the limit of a smaller disk.
      if (error instanceof TooLargeError && error.rawBytes <= options.maxBytes) return await share(image, options);
      throw error;
    }
  };
  return {
    async provide(image, { snapshot, ...options }) {
      // A user can make snapshots name each other. Each would then wait for Nova's lock of the next.
      if (waiting.has(image.ref)) throw new Error('its base image is being unshelved itself');
      waiting.add(snapshot);
      return await share(image, options).finally(() => waiting.delete(snapshot));
    },
  };
}

async function provide(deps: PreparerDeps, image: GlanceImage, options: FileOptions): Promise<BackingFile> {
  const { writer, clock } = deps;
  for (let hasAdded = false; ; ) {
    const state = await writer.lookAtBaseImage({ image: image.ref, diskFormat: image.diskFormat }, options);
    if (state.kind === 'file') return await describeFile(deps, state.path);
    if (state.kind === 'lazy') return await describeLazyFile(deps, image, state.name, options);
    if (state.kind === 'locked') await clock.sleep(LOCKED_PAUSE_MS, options);
    else if (hasAdded) throw new Error('its base image does not stay in _base');
    else {
      await add(deps, image, options);
      hasAdded = true;
    }
  }
}

async function add(deps: PreparerDeps, image: GlanceImage, options: FileOptions) {
  const { writer, clock, observer } = deps;
  const startedAtMs = clock.now();
  const beganWallMs = clock.wallMs();
  const obstacle = findFormatObstacle(image);
  if (obstacle !== undefined) throw new Error(`Nova must download its base image, because ${obstacle}`);
  const wanted = { image, rawImage: await rawImageOf(deps, image, options), lazyObstacle: options.lazyObstacle };
  let isAdded = false;
  const place = async (file: BaseFile): Promise<void> => {
    const path = join(novaLazyDirectory(deps.settings.instancesPath), file.name);
    const findDigests = () => describeRawImage(deps, wanted.rawImage, options);
    if (!file.isLazy) await deps.baseDigests.learn(path, beganWallMs, findDigests);
    isAdded = await writer.addBase(file, options);
  };
  const provided = await provideBaseFile(deps, wanted, place, options);
  if (isAdded) observer.placedBase(image, { ...provided, durationMs: clock.now() - startedAtMs });
}

async function describeFile({ baseDigests }: PreparerDeps, path: string): Promise<BackingFile> {
  // The file is opened, because an NFS client would otherwise answer from its cache.
  await using file = await openBase(path);
  const known = await baseDigests.recall(file);
  return { path, rawBytes: known?.rawBytes ?? (await file.stat()).size, content: known ?? { unread: path } };
}

async function describeLazyFile(
  deps: PreparerDeps,
  image: GlanceImage,
  name: string,
  options: FileOptions,
): Promise<BackingFile> {
  // The link leads to this file as soon as it exists.
  const complete = lazyRawPath(novaLazyDirectory(deps.settings.instancesPath), name);
  if (await exists(complete)) return { ...(await describeFile(deps, complete)), path: undefined };
  const rawImage = await rawImageOf(deps, image, options);
  if (rawImage.manifest.id !== name) throw new Error('the lazy file of its base image has another manifest');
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
  // A seeder would read the image from the store to make its raw image.
  if (image.diskFormat === 'raw') checkSize(image.imageBytes, options);
  const rawImage = await awaitRawImage(deps, image, options);
  checkSize(rawImage.manifest.imageBytes, options);
  return rawImage;
}
