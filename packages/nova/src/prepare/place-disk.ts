/**
 * Builds the two files of an unshelve: the instance's disk, a qcow2 overlay that contains only the clusters that differ
 * from the base image, and the snapshot's base file, which Nova expects in `_base`.
 */
import { receivedOf } from '@quarry/content';
import { fillFromLocalFile, openImageFile, type ImageFile } from '@quarry/download';
import type { RunningDownload } from '@quarry/download/history';
import { bytesInRanges, chunksInImage, dataBytesOf, findAbsentRanges, ImageError, verifyCached } from '@quarry/image';
import type { ChunkTest, ImageRange } from '@quarry/image';
import type { Abortable, FileRange } from '@quarry/runtime';
import { slowByUnconfirmed } from '../slow/causes.ts';
import type { UnshelveNotes } from '../slow/unshelve-notes.ts';
import type { BaseFile, NewDisk } from '../writer/disk-writer.ts';
import { ensureBackingFile, scanBackingFile, type Backing } from './backing-file.ts';
import { openBase } from './base-digests.ts';
import type { BaseImages } from './base-images.ts';
import { digestsOfRawImage, rangesOf, selectDigests, type DiskDigests } from './compare-disks.ts';
import { findChanges, type Changes } from './find-changes.ts';
import { freeingSpace } from './free-space.ts';
import { openGlanceFallback, type GlanceFile } from './glance-fallback.ts';
import type { Handover, HandoverResult } from './handover.ts';
import type { DiskPlan } from './plan-disk.ts';
import type { PreparerDeps } from './preparer-deps.ts';
import { HEAD_BYTES, provideBaseFile, type WantedFile } from './provide-base-file.ts';

export interface Unshelve extends DiskPlan, Pick<GlanceFile, 'origin'>, Pick<WantedFile, 'mayBeLinked'> {
  /** Why no base file can be lazy on this host. Undefined if they can. */
  readonly lazyObstacle: string | undefined;
  /**
   * Why no guest can run on a lazy file. This applies only to the base image, because no guest opens the snapshot's
   * base file.
   */
  readonly guestObstacle?: string | undefined;
}

export interface DiskDeps extends PreparerDeps {
  readonly baseImages: BaseImages;
  readonly notes: Pick<UnshelveNotes, 'noteDegradation'>;
}

export interface PlacedDisk {
  /** False if only the snapshot's base file was placed, from which Nova creates the disk. */
  readonly hasDisk: boolean;
  /** Bytes of the snapshot that came from other hosts or Glance. A missing base image counts as a separate download. */
  readonly fetchedBytes: number;
}

/** How the snapshot differs from its backing file. */
interface Delta extends Changes {
  /** The snapshot's signed digests. */
  readonly digests: DiskDigests;
  /** Undefined for a flat disk, and if Nova creates the disk. */
  readonly backing: Backing | undefined;
  /** Why the snapshot's base file must be whole. Undefined if it can be lazy. */
  readonly lazyObstacle: string | undefined;
}

type StepOptions = Abortable & { readonly download: RunningDownload };

/**
 * The reason for using a whole base file when the cache is full. A whole file stores its chunks itself, so they need no
 * space in the cache.
 */
const NO_SPACE = "this host's cache has no space for the snapshot's changed blocks";
const READ_BY_NOVA = 'Nova reads the entire file when it creates the disk';

/**
 * Builds the disk and the snapshot's base file, and passes both to the disk writer through `handover`. If the file
 * system fills up, the newly fetched chunks are evicted, because Nova needs that space for its own download.
 * @throws the same errors as `BaseImages.provide`, `provideBaseFile` and `GlanceFallback`
 */
export function placeDisk(
  deps: DiskDeps,
  unshelve: Unshelve,
  handover: Handover,
  options: Abortable,
): Promise<PlacedDisk> {
  const { manifest } = unshelve.rawImage;
  return freeingSpace(deps.cache, manifest, async () => {
    // The cache can safely use the disk space that it normally leaves free, because Nova's own download would need more
    // than the delta and the disk together.
    const reference = deps.cache.reference(manifest.packs, { mayUseReserve: await deps.space.isShared() });
    return await runSteps(deps, unshelve, handover, options).finally(() => reference.release());
  });
}

async function runSteps(
  deps: DiskDeps,
  unshelve: Unshelve,
  handover: Handover,
  { signal }: Abortable,
): Promise<PlacedDisk> {
  const { image, rawImage, origin } = unshelve;
  const beganMs = deps.clock.now();
  await using snapshot = openImageFile(deps, rawImage);

  // 1. Make sure that the base image is in `_base`. Without it, the disk is flat or Nova creates it.
  const { backing, isLeftToNova = false, cause } = await ensureBackingFile(deps, unshelve, { signal });
  if (cause) deps.notes.noteDegradation(image.ref, cause);

  const start = { image: image.ref, via: 'unshelve', totalBytes: image.imageBytes, beganMs, signal } as const;
  return await deps.downloads.run(start, async (download) => {
    // 2. Compare the snapshot's signed digests with those of the backing file.
    const delta = await diffAgainstBacking(deps, unshelve, { snapshot, backing }, { download, signal });

    // 3. Add Glance as the last source, for chunks that no host has.
    const isOnDemand = findAvailableFromBase(snapshot, delta);
    await using fallback = openGlanceFallback(deps, { image, origin, isOnDemand, isUnshelve: true }, { signal });
    download.follow(fallback);
    const sources = { ...deps, swarm: fallback.swarm };

    // 4. Have the disk writer build both files, verify the disk and move them into place. The changed clusters are
    //    fetched as the disk writer requests them.
    let placed: HandoverResult;
    try {
      placed = isLeftToNova
        ? await writeOnlyBaseFile(sources, unshelve, handover, { download, signal })
        : await writeFiles(sources, { unshelve, delta, handover }, { download, signal });
    } catch (error) {
      // Nova now falls back to its own download. Cache the unchanged chunks too, because otherwise a store without
      // range requests would have to send the whole file a second time.
      if (fallback.hasRead())
        await cacheFromBacking(sources, snapshot, { backing, ranges: delta.unchanged }, { signal }).catch(() => {}); // the first error is the cause
      throw error;
    }

    // 5. Record the outcome for `quarry explain`.
    const { unconfirmed, isCloned } = placed;
    if (unconfirmed) deps.notes.noteDegradation(image.ref, slowByUnconfirmed(unconfirmed));
    download.end({ result: 'ok', isCloned });
    return { hasDisk: !isLeftToNova && !unconfirmed, fetchedBytes: receivedOf(download.bytes().bytesBySource) };
  });
}

/** A cluster counts as unchanged only if its digest in the backing file equals the snapshot's signed digest. */
async function diffAgainstBacking(
  deps: PreparerDeps,
  unshelve: Unshelve,
  { snapshot, backing }: { readonly snapshot: ImageFile; readonly backing: Backing | undefined },
  { download, signal }: StepOptions,
): Promise<Delta> {
  const { rawImage } = unshelve;
  const { manifest } = rawImage;
  const digests = digestsOfRawImage(manifest, await snapshot.describe(undefined, { signal }));
  const prefetch = { rawImage, digests, isWhole: unshelve.lazyObstacle !== undefined };
  const scan = await scanBackingFile(deps, backing, prefetch, { follow: download.follow, signal });
  const changes = await findChanges(deps, { manifest, digests }, backing?.image, scan.digests, { signal });
  return { ...changes, digests, backing, lazyObstacle: scan.hasCacheSpace ? unshelve.lazyObstacle : NO_SPACE };
}

/** Selects the chunks that the base image can supply, so that a read from Glance can skip them. */
function findAvailableFromBase({ manifest }: ImageFile, { backing, base, unchanged }: Delta): ChunkTest | undefined {
  if (backing?.path !== undefined) return chunksInImage(manifest, unchanged);
  return base && chunksInImage(base.manifest);
}

/**
 * Writes the disk and the snapshot's base file. The base file is lazy if the host supports that and the cache has space
 * for the delta. If the disk writer cannot read the lazy file, `handover` runs a second time with a whole one.
 */
async function writeFiles(
  deps: PreparerDeps,
  { unshelve, delta, handover }: { readonly unshelve: Unshelve; readonly delta: Delta; readonly handover: Handover },
  { download, signal }: StepOptions,
): Promise<HandoverResult> {
  const { image, rawImage, instance, mayBeLinked } = unshelve;
  const { backing, base, data, zeroed, digests, changed, unchanged } = delta;
  await using snapshot = download.follow(openImageFile(deps, rawImage));

  const missing = findAbsentRanges(deps.cache, rawImage.manifest, changed);
  const cacheBytes = bytesInRanges(missing) + bytesInRanges(delta.outsideBase);
  using reservation = delta.lazyObstacle === undefined ? await deps.space.reserveInCache(cacheBytes) : undefined;
  const lazyObstacle = reservation ? undefined : (delta.lazyObstacle ?? NO_SPACE);
  const baseFileBytes = reservation ? cacheBytes : dataBytesOf(rawImage.manifest);
  await deps.space.evictFor(bytesInRanges(changed) + baseFileBytes);
  if (reservation) await cacheForLazyFile(deps, snapshot, delta, { signal });

  const idle = { arriving: changed, base, copy: backing?.path };
  const prefill = (file: ImageFile) => cacheFromBacking(deps, file, { backing, ranges: unchanged }, { signal });
  const diskFor = (file: BaseFile): NewDisk => ({
    instance,
    baseImage: backing?.ref,
    data,
    zeroed,
    batches: readClusters(snapshot, changed, { signal }),
    digestsOf: async (clusters) => selectDigests(digests, clusters),
    reread: (clusters) => rereadClusters(deps, { snapshot, file }, clusters, { signal }),
  });
  const provided = await provideBaseFile(
    deps,
    { image, rawImage, lazyObstacle, idle, prefill, download, mayBeLinked },
    (file) => handover(file, diskFor(file)),
    { signal },
  );
  return provided.placed;
}

/** Writes the snapshot's base file, from which Nova creates the disk and rebases it as usual. */
async function writeOnlyBaseFile(
  deps: PreparerDeps,
  { image, rawImage }: Unshelve,
  handover: Handover,
  { download, signal }: StepOptions,
): Promise<HandoverResult> {
  // Nova's disk can become as large as the base file.
  await deps.space.evictFor(2 * dataBytesOf(rawImage.manifest));
  const wanted = { image, rawImage, lazyObstacle: READ_BY_NOVA, download };
  return (await provideBaseFile(deps, wanted, handover, { signal })).placed;
}

/**
 * Caches in advance the chunks that might be available only from the backing file or from Glance. The snapshot's lazy
 * file cannot fetch from either.
 */
async function cacheForLazyFile(
  deps: PreparerDeps,
  snapshot: ImageFile,
  { backing, outsideBase, changed }: Delta,
  options: Abortable,
): Promise<void> {
  await cacheFromBacking(deps, snapshot, { backing, ranges: outsideBase }, options);
  // The lazy file reads its head as soon as it is opened.
  const head = changed
    .filter(({ from }) => from < HEAD_BYTES)
    .map(({ from, to }) => ({ from, to: Math.min(to, HEAD_BYTES) }));
  await snapshot.fill(head, options);
}

/** Fetches the clusters, and yields their locations in the cache's files. */
async function* readClusters(
  snapshot: ImageFile,
  changed: readonly ImageRange[],
  options: Abortable,
): AsyncGenerator<readonly FileRange[], void, undefined> {
  for await (const { ranges } of snapshot.readFiles(changed, options)) yield ranges;
}

/**
 * Like `readClusters`, for clusters that turned out wrong in the disk. Their chunks are verified first, which reports and
 * replaces corrupt ones, and evicts a bad copy of an intact one from the page cache.
 */
async function* rereadClusters(
  deps: PreparerDeps,
  { snapshot, file }: { readonly snapshot: ImageFile; readonly file: BaseFile },
  clusters: Uint32Array,
  { signal }: Abortable,
): AsyncGenerator<readonly FileRange[], void, undefined> {
  const { manifest } = snapshot;
  const ranges = rangesOf(clusters, manifest.imageBytes);
  const descriptorOf = await snapshot.describe(undefined, { signal });
  const isIntact = await verifyCached(deps, manifest, { descriptorOf, isOld: chunksInImage(manifest, ranges), signal });
  // A whole base file stores chunks or shares their blocks, and can no longer be written.
  if (!isIntact && !file.isLazy)
    throw new ImageError('IMAGE_CHUNK_BAD', "the snapshot's new base file may have corrupt blocks. Check the disk");
  yield* readClusters(snapshot, ranges, { signal });
}

/** Copies ranges from the backing file into the cache. Does nothing if the backing file is lazy or there is none. */
async function cacheFromBacking(
  deps: PreparerDeps,
  file: ImageFile,
  { backing, ranges }: { readonly backing: Backing | undefined; readonly ranges: readonly ImageRange[] },
  options: Abortable,
): Promise<void> {
  if (backing?.path === undefined) return;
  await using opened = await openBase(backing.path);
  await fillFromLocalFile(deps, file, { fd: opened.fd, ranges }, options);
}
