/**
 * Builds a raw image in the background for each image that the seeder signs. The catalog is the only persistent state:
 * after a restart, any missing raw images are built.
 */
import { rm } from 'node:fs/promises';
import { availableParallelism } from 'node:os';
import { imageOfRawImage, publicScope } from '@quarry/content';
import type { ImageRef, Manifest, ManifestId, OriginImage } from '@quarry/content';
import { unlessAborted } from '@quarry/runtime';
import type { AbortOptions, Lifecycle } from '@quarry/runtime';
import { projectOf, waitsFor } from './decide-shares.ts';
import { createFairQueue } from './fair-queue.ts';
import { findWithoutRawImage, forgetStale } from './own-raw-images.ts';
import type { ProvideRawImageDeps } from './provide-raw-image.ts';
import type { RawImageBuilder, RawImageObstacle } from './raw-image-port.ts';
import { createRawImageSpace } from './raw-image-space.ts';
import type { EvictImages, RawImageSpaceDeps } from './raw-image-space.ts';
import { RawImageTask, type TaskOwner } from './raw-image-task.ts';
import { recheckQemuImg } from './recheck-qemu-img.ts';

export interface RawImageBuilderDeps extends ProvideRawImageDeps, Omit<RawImageSpaceDeps, 'cache'> {
  /**
   * Maximum concurrent conversions of operator images. Tenant images share a separate pool of the same size. Default:
   * the number of CPU cores, clamped to between 2 and 8.
   */
  readonly maxConversions?: number | undefined;
}

/**
 * With at least two slots, a single project cannot occupy all of them. More than eight would not help, because disk I/O
 * becomes the bottleneck.
 */
const MIN_CONVERSIONS = 2;
const MAX_CONVERSIONS = 8;
/** Kept low because inspections run on the main thread and each holds two manifests in memory. */
const MAX_INSPECTIONS = 2;

export function openRawImageBuilder(deps: RawImageBuilderDeps, lifecycle: Lifecycle): RawImageBuilder {
  const { cache, catalog, logger } = deps;
  const { maxConversions = Math.min(MAX_CONVERSIONS, Math.max(MIN_CONVERSIONS, availableParallelism())) } = deps;
  const tasks = new Map<ImageRef, RawImageTask>();
  const refused = new Map<ImageRef, { readonly source: ManifestId; readonly obstacle: RawImageObstacle }>();
  const running = new Set<Promise<void>>();
  let evictImages: EvictImages | undefined;
  const space = createRawImageSpace(
    deps,
    () => Array.from(tasks.values(), (task) => task.holder()),
    () => [...tasks.values()].flatMap(({ building }) => building?.attempt ?? []),
    async (missingBytes) => await evictImages?.(missingBytes),
  );

  const background = (work: Promise<void>): void => {
    const done = work
      .catch((error: unknown) => logger.error('failed to delete a raw image', { error }))
      .finally(() => running.delete(done));
    running.add(done);
  };
  const owner: TaskOwner = {
    queues: { inspections: createFairQueue(MAX_INSPECTIONS), conversions: createFairQueue(maxConversions), space },
    // The source image may have been deleted during the attempt.
    onAttempt: ({ ref }, ended) => background(ended.then(() => forgetStale(deps, ref))),
    onRefused: ({ ref, source }, obstacle) => void refused.set(ref, { source: source.id, obstacle }),
    onEnd(task) {
      if (tasks.get(task.ref) === task) tasks.delete(task.ref);
    },
  };
  const setQemuImgWarning = recheckQemuImg(deps, lifecycle, () => {
    for (const task of tasks.values()) task.resumeWithQemuImg();
  });
  const taskDeps = { ...deps, setQemuImgWarning };
  const taskFor = (ref: ImageRef, manifest: Manifest): RawImageTask => {
    if (tasks.get(ref)?.source.id !== manifest.id) tasks.get(ref)?.end();
    const task = tasks.get(ref) ?? new RawImageTask(taskDeps, owner, ref, manifest);
    tasks.set(ref, task);
    return task;
  };
  const stopListening = cache.onAbsent((pack) => {
    for (const task of tasks.values()) if (task.rawImage?.packs.includes(pack)) task.retry();
  });
  const stopWatching = catalog.onChange((ref, records) => {
    const isListed = (id: ManifestId | undefined): boolean => records.some(({ manifest }) => manifest === id);
    const image = imageOfRawImage(ref);
    const task = tasks.get(image ?? ref);
    if (image && task?.rawImage && !isListed(task.rawImage.id)) task.retry({ isDeleted: true });
    if (image) return;
    if (!isListed(refused.get(ref)?.source)) refused.delete(ref);
    if (!isListed(task?.source.id)) task?.withdraw();
    background(forgetStale(deps, ref));
  });
  lifecycle.onClose('raw images', async () => {
    stopListening();
    stopWatching();
    for (const task of tasks.values()) task.end();
    await Promise.all(running);
    await rm(deps.directory, { recursive: true, force: true });
  });

  return {
    keep: (ref, manifest, image) => (lifecycle.signal.aborted ? { release() {} } : taskFor(ref, manifest).keep(image)),
    async build(image, { mayFetch }) {
      const { ref } = image;
      const record = await findWithoutRawImage(deps, ref);
      const manifest = record && !refused.has(ref) ? await catalog.findManifest(record.manifest) : undefined;
      if (manifest && !refused.has(ref) && !lifecycle.signal.aborted) taskFor(ref, manifest).build(image, mayFetch);
    },
    attempted: async (ref) => await tasks.get(ref)?.building?.ended,
    awaitBaseImage: (image, options) => awaitBaseImage(image.baseImage && tasks.get(image.baseImage), image, options),
    needsHosts: (ref) => tasks.get(ref)?.needsHosts() === true,
    isBuilding: (ref) => tasks.get(ref)?.building !== undefined,
    findObstacle: (ref) => refused.get(ref)?.obstacle ?? tasks.get(ref)?.obstacle,
    makeSpace: (imageBytes, ownership) => space.makeSpace(imageBytes, projectOf(ownership)),
    onNoSpace: (evict) => void (evictImages = evict),
  };
}

async function awaitBaseImage(
  baseImage: RawImageTask | undefined,
  image: OriginImage,
  options: AbortOptions,
): Promise<void> {
  if (!baseImage?.building) return;
  const { attempt, ended } = baseImage.building;
  const isPublic = baseImage.source.dedupScope === publicScope;
  if (waitsFor(projectOf(image), { ...attempt, isPublic })) await unlessAborted(ended, options);
}
