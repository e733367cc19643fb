/**
 * Builds the two files of an unshelve: the snapshot's base file, and a disk that contains the clusters that differ from
 * the base image.
 */
import { receivedOf } from '@quarry/content';
import { fillFromLocalFile, openImageFile, type ImageFile } from '@quarry/download';
import type { RunningDownload, SlowUnshelve } from '@quarry/download/records';
import { bytesInRanges, chunksInImage, dataBytesOf, findAbsentRanges } from '@quarry/image';
import type { ImageRange } from '@quarry/image';
import { codesOf, type Abortable, type FileRange } from '@quarry/runtime';
import type { BaseFile, NewDisk } from '../writer/disk-writer.ts';
import { asErrorOfBaseImage, slowBecause } from '../slow/causes.ts';
import { openBase } from './base-digests.ts';
import { digestsOfRawImage, type DiskDigests } from './compare-disks.ts';
import { downloadOf } from './decide.ts';
import { fetchEarly } from './fetch-early.ts';
import { findChanges, type Changes } from './find-changes.ts';
import { freeingSpace } from './free-space.ts';
import { openGlanceFallback, type GlanceFile } from './glance-fallback.ts';
import type { BackingFile, BaseImages } from './base-images.ts';
import type { DiskPlan } from './plan-disk.ts';
import type { PreparerDeps } from './preparer-deps.ts';
import { HEAD_BYTES, provideBaseFile } from './provide-base-file.ts';

interface Unshelve extends DiskPlan, Pick<GlanceFile, 'origin'> {
  /**
   * See `BaseInspection`. The guest opens the base image's file but not the snapshot's, so `guestObstacle` applies only
   * to the former.
   */
  readonly lazyObstacle: string | undefined;
  readonly guestObstacle?: string | undefined;
  /**
   * Called with the cause if the disk has to be flat (contain all data) even though the snapshot lists a base image.
   */
  readonly onFlat?: (cause: SlowUnshelve) => void;
}

type DiskDeps = PreparerDeps & { readonly baseImages: BaseImages };
type Running = Abortable & { readonly download: RunningDownload };
type Place = (file: BaseFile, disk: NewDisk, onCloned?: () => void) => Promise<void>;

/**
 * A reason to use a whole base file instead of a lazy one. A whole file stores its chunks itself, so they need no space
 * in the cache.
 */
const NO_SPACE = "this host's cache has no space for the snapshot's changed blocks";
const BASE_GONE = slowBecause(
  'base-image',
  'Glance does not let the user read the base image, so the disk contains all data instead of only the changed blocks',
);
const NO_SEEDER = slowBecause(
  'seeder-down',
  'no seeder was connected, so the disk contains all data and Nova had to download the base image',
);
/** Error codes that mean that no connected host can send the image. */
const NO_SOURCE = new Set(['SWARM_NOT_SIGNED', 'IMAGE_UNKNOWN_LAYOUT', 'IMAGE_CHUNKS_ABSENT']);

/**
 * Obtains the base file and the disk content for an unshelve, and passes both to `place`. Resolves to the number of
 * bytes fetched for the snapshot. A missing base image is recorded as a separate download. If the host's disk fills up,
 * the new chunks are deleted, because Nova needs the space for its own download.
 * @throws the same errors as `BaseImages.provide`, `provideBaseFile` and `GlanceFallback`
 */
export function placeDisk(deps: DiskDeps, unshelve: Unshelve, place: Place, options: Abortable): Promise<number> {
  const { manifest } = unshelve.rawImage;
  return freeingSpace(deps.cache, manifest, async () => {
    // On a file system shared with Nova, the cache is allowed to use its reserve, because stock Nova would need more
    // space than the changed blocks and the disk combined.
    const reference = deps.cache.reference(manifest.packs, { mayUseReserve: await deps.space.isShared() });
    return await fetchAndPlace(deps, unshelve, place, options).finally(() => reference.release());
  });
}

async function fetchAndPlace(
  services: DiskDeps,
  unshelve: Unshelve,
  place: Place,
  { signal }: Abortable,
): Promise<number> {
  // Use the remembered digests, so that chunks copied from the base file are not hashed again.
  const deps = { ...services, compute: { ...services.compute, digestRanges: services.baseDigests.digestRanges } };
  const { image, rawImage, origin } = unshelve;
  const beganMs = deps.clock.now();
  await using snapshot = openImageFile(deps, rawImage);
  const backing = await provideBacking(deps, unshelve, { signal });
  const baseImage = backing && unshelve.baseImage;
  const start = { image: image.ref, via: 'unshelve', totalBytes: image.imageBytes, beganMs, signal } as const;
  return await deps.downloads.run(start, async (download) => {
    const { manifest } = rawImage;
    const digests = digestsOfRawImage(manifest, await snapshot.describe(undefined, { signal }));
    const { below, lazyObstacle } = await readBacking(deps, { ...unshelve, digests, backing }, { download, signal });
    const changes = await findChanges(deps, { manifest, digests }, baseImage, below, { signal });
    const { unchanged, base } = changes;
    const copy = backing?.path;
    const isSpared = copy === undefined ? base && chunksInImage(base.manifest) : chunksInImage(manifest, unchanged);
    await using fallback = openGlanceFallback(deps, { image, origin, isOnDemand: isSpared }, { signal });
    download.follow(fallback);
    let isCloned = false;
    const placeAndNote: Place = (file, disk) => place(file, disk, () => (isCloned = true));
    try {
      const found = { ...unshelve, baseImage, lazyObstacle, changes, copy };
      await placeChanges({ ...deps, swarm: fallback.swarm }, found, placeAndNote, { download, signal });
    } catch (error) {
      // Cache the unchanged chunks that were not read from Glance. Otherwise the ordinary download would make a store
      // without range requests send the entire file again.
      if (fallback.hasRead())
        await takeFromCopy(deps, snapshot, { copy, ranges: unchanged }, { signal }).catch(() => {}); // `error` wins
      throw error;
    }
    download.end({ result: 'ok', isCloned });
    return receivedOf(download.bytes().bytesBySource);
  });
}

/**
 * Provides the disk's backing file. Returns undefined if the disk has to be flat, either because the base image is no
 * longer available or because this host cannot obtain it while no seeder is running. In the second case, Nova downloads
 * the base image and rebases the disk.
 */
async function provideBacking(
  { baseImages, hasSeeder, logger }: DiskDeps,
  { image, rawImage, baseImage, onFlat, ...obstacles }: Unshelve,
  { signal }: Abortable,
): Promise<BackingFile | undefined> {
  if (!baseImage) {
    if (downloadOf(image).baseImage !== undefined) onFlat?.(BASE_GONE);
    return undefined;
  }
  const lazyObstacle = obstacles.guestObstacle ?? obstacles.lazyObstacle;
  const below = { snapshot: image.ref, maxBytes: rawImage.manifest.imageBytes, lazyObstacle, signal };
  try {
    return await baseImages.provide(baseImage, below);
  } catch (error) {
    if (hasSeeder(baseImage.ref) || !codesOf(error).some((code) => NO_SOURCE.has(code)))
      throw signal.aborted ? error : asErrorOfBaseImage(error);
    onFlat?.(NO_SEEDER);
    logger.info('cannot get the base image without a seeder, so the disk contains all data', {
      image: image.ref,
      error,
    });
    return undefined;
  }
}

/**
 * Resolves to the digests of the backing file. If the file must be scanned first, the changed blocks are prefetched
 * during the scan.
 */
async function readBacking(
  deps: DiskDeps,
  unshelve: Unshelve & { readonly digests: DiskDigests; readonly backing: BackingFile | undefined },
  { download, signal }: Running,
): Promise<Pick<Unshelve, 'lazyObstacle'> & { readonly below: DiskDigests }> {
  const { rawImage, digests, baseImage, backing, lazyObstacle } = unshelve;
  if (!backing || !baseImage) return { below: [], lazyObstacle };
  if ('digests' in backing.content) return { below: backing.content.digests, lazyObstacle };
  const path = backing.content.unread;
  const passed = new AbortController();
  const early = { rawImage, digests, baseImage, path, isWhole: lazyObstacle !== undefined };
  const fetching = fetchEarly(deps, early, { ...download, signal: AbortSignal.any([signal, passed.signal]) });
  const reading = deps.baseDigests.read(path, { signal }).finally(() => passed.abort());
  await Promise.allSettled([reading, fetching]);
  try {
    const file = await reading;
    if (file.rawBytes !== backing.rawBytes) throw new Error('the size of its base file in _base has changed');
    return { below: file.digests, lazyObstacle: (await fetching) ? lazyObstacle : NO_SPACE };
  } catch (error) {
    throw signal.aborted ? error : asErrorOfBaseImage(error);
  }
}

async function placeChanges(
  deps: PreparerDeps,
  unshelve: Unshelve & { readonly changes: Changes; readonly copy: string | undefined },
  place: Place,
  { download, signal }: Running,
): Promise<void> {
  const { image, rawImage, instance, baseImage, changes, copy } = unshelve;
  const { data, zeroed, changed, unchanged, base, outsideBase } = changes;
  const { manifest } = rawImage;
  await using snapshot = download.follow(openImageFile(deps, rawImage));
  const neededBytes = bytesInRanges(findAbsentRanges(deps.cache, manifest, changed)) + bytesInRanges(outsideBase);
  using reservation = unshelve.lazyObstacle === undefined ? await deps.space.reserveInCache(neededBytes) : undefined;
  const lazyObstacle = reservation ? undefined : (unshelve.lazyObstacle ?? NO_SPACE);
  await deps.space.evictFor(bytesInRanges(changed) + (reservation ? neededBytes : dataBytesOf(manifest)));
  if (reservation) {
    await takeFromCopy(deps, snapshot, { copy, ranges: outsideBase }, { signal });
    // Fetch the changed blocks in the first `HEAD_BYTES` now, because the lazy file reads that range immediately and
    // cannot fall back to Glance.
    const inHead = changed.filter(({ from }) => from < HEAD_BYTES);
    await snapshot.fill(
      inHead.map(({ from, to }) => ({ from, to: Math.min(to, HEAD_BYTES) })),
      { signal },
    );
  }

  const disk = { instance, baseImage: baseImage?.ref, data, zeroed };
  const prefill = (whole: ImageFile): Promise<void> =>
    takeFromCopy(deps, whole, { copy, ranges: unchanged }, { signal });
  const wanted = { image, rawImage, lazyObstacle, idle: { arriving: changed, base, copy }, prefill, download };
  async function* readChanges(): AsyncGenerator<readonly FileRange[], void, undefined> {
    for await (const { ranges } of snapshot.readFiles(changed, { signal })) yield ranges;
  }
  const placeBoth = (file: BaseFile) => place(file, { ...disk, batches: readChanges() });
  await provideBaseFile(deps, wanted, placeBoth, { signal });
}

/** Fills `ranges` from the backing file at the path `copy`. Does nothing if there is no complete backing file. */
async function takeFromCopy(
  deps: PreparerDeps,
  file: ImageFile,
  { copy, ranges }: { readonly copy: string | undefined; readonly ranges: readonly ImageRange[] },
  options: Abortable,
): Promise<void> {
  if (copy === undefined) return;
  await using opened = await openBase(copy);
  await fillFromLocalFile(deps, file, { fd: opened.fd, ranges }, options);
}
