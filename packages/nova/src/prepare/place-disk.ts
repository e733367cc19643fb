/** An unshelve is the base file of the snapshot, and a disk with the clusters that differ from the original image. */
import { constants } from 'node:fs';
import { open } from 'node:fs/promises';
import { receivedOf } from '@quarry/content';
import { fillFromCopy, openImageFile, type ImageFile } from '@quarry/download';
import type { RunningDownload } from '@quarry/download/records';
import { bytesInRanges, chunksInImage, findAbsentRanges, selectRanges, type ImageRange } from '@quarry/image';
import { codesOf, type Abortable } from '@quarry/runtime';
import type { BaseFile, NewDisk } from '../placer/placer.ts';
import { asErrorOfBaseImage } from '../slow/causes.ts';
import { findChanges, type Changes } from './find-changes.ts';
import { openGlanceFallback, type GlanceFile } from './glance-fallback.ts';
import type { BackingFile, Originals } from './originals.ts';
import type { DiskPlan } from './plan-disk.ts';
import type { PreparerDeps } from './preparer-deps.ts';
import { HEAD_BYTES, provideBaseFile } from './provide-base-file.ts';

interface Unshelve extends DiskPlan, Pick<GlanceFile, 'origin'> {
  readonly lazyObstacle: string | undefined;
  /** Called if Nova must download the base image, because no seeder runs. */
  readonly onNoBase?: () => void;
}

type Place = (file: BaseFile, disk: NewDisk) => Promise<void>;

/** The chunks of a whole base file lie in that file, so they need no room in the cache. */
const NO_ROOM = 'the cache of this host has no room for its changes';
/** The errors of an image that no connected host can send. */
const NO_SOURCE = new Set(['SWARM_NOT_SIGNED', 'IMAGE_UNKNOWN_PARTS', 'IMAGE_CHUNKS_ABSENT']);

/**
 * Gets the base file and the disk of an unshelve, and gives both to `place`. Resolves to the number of bytes that it
 * has fetched for the snapshot. An original image that the host lacks is a download of its own.
 * @throws as `Originals.provide`, `provideBaseFile` and `GlanceFallback`
 */
export async function placeDisk(
  deps: PreparerDeps & { readonly originals: Originals },
  unshelve: Unshelve,
  place: Place,
  { signal }: Abortable,
): Promise<number> {
  const { image, view, origin } = unshelve;
  const beganMs = deps.clock.now();
  await using snapshot = openImageFile(deps, view);
  const backing = await provideBacking(deps, unshelve, { signal });
  const original = backing && unshelve.original;
  const start = { image: image.ref, via: 'unshelve', totalBytes: image.imageBytes, beganMs, signal } as const;
  return await deps.downloads.run(start, async (download) => {
    const changes = await findChanges(deps, snapshot, original, backing, { signal });
    const { unchanged, base } = changes;
    const copy = backing?.path;
    const isSpared =
      copy === undefined ? base && chunksInImage(base.manifest) : chunksInImage(view.manifest, unchanged);
    await using fallback = openGlanceFallback(deps, { image, origin, isSpared }, { signal });
    download.follow(fallback);
    try {
      await placeChanges({ ...deps, swarm: fallback.swarm }, { ...unshelve, original, changes, copy }, place, {
        download,
        signal,
      });
    } catch (error) {
      // Without the spared chunks, the ordinary download would make a store without ranges send the file again.
      if (fallback.hasRead())
        await takeFromCopy(deps, snapshot, { copy, ranges: unchanged }, { signal }).catch(() => {}); // `error` says more
      throw error;
    }
    return receivedOf(download.bytes().bytesBySource);
  });
}

/**
 * Undefined if the disk must hold all data: the base image is gone, or this host cannot get it while no seeder runs. In
 * the second case Nova downloads the base image, and rebases the disk.
 */
async function provideBacking(
  { originals, hasSeeder, logger }: PreparerDeps & { readonly originals: Originals },
  { image, view, original, lazyObstacle, onNoBase }: Unshelve,
  { signal }: Abortable,
): Promise<BackingFile | undefined> {
  if (!original) return undefined;
  const below = { snapshot: image.ref, maxBytes: view.manifest.imageBytes, lazyObstacle, signal };
  try {
    return await originals.provide(original, below);
  } catch (error) {
    if (hasSeeder(original.ref) || !codesOf(error).some((code) => NO_SOURCE.has(code)))
      throw signal.aborted ? error : asErrorOfBaseImage(error);
    onNoBase?.();
    logger.info('cannot get a base image without a seeder, so the disk holds all data', { image: image.ref, error });
    return undefined;
  }
}

async function placeChanges(
  deps: PreparerDeps,
  unshelve: Unshelve & { readonly changes: Changes; readonly copy: string | undefined },
  place: Place,
  { download, signal }: Abortable & { readonly download: RunningDownload },
): Promise<void> {
  const { image, view, instance, original, changes, copy } = unshelve;
  const { data, zeroed, changed, unchanged, base, outsideBase } = changes;
  const { manifest } = view;
  await using snapshot = download.follow(openImageFile(deps, view));
  const neededBytes = bytesInRanges(findAbsentRanges(deps.store, manifest, changed)) + bytesInRanges(outsideBase);
  using reservation = unshelve.lazyObstacle === undefined ? await deps.room.reserveInCache(neededBytes) : undefined;
  const lazyObstacle = reservation ? undefined : (unshelve.lazyObstacle ?? NO_ROOM);
  if (reservation) {
    await takeFromCopy(deps, snapshot, { copy, ranges: outsideBase }, { signal });
    // The lazy file reads its head at once, and cannot use Glance.
    const isInHead = chunksInImage(manifest, [{ from: 0, to: HEAD_BYTES }]);
    await snapshot.fill(selectRanges(manifest, isInHead, changed), { signal });
  }

  const disk = { instance, original: original?.ref, dataCount: data.length, zeroedCount: zeroed.length };
  const prefill = (whole: ImageFile): Promise<void> =>
    takeFromCopy(deps, whole, { copy, ranges: unchanged }, { signal });
  const wanted = { image, view, lazyObstacle, idle: { arriving: changed, base, copy }, prefill, download };
  const placeBoth = (file: BaseFile) => place(file, { ...disk, bytes: readDisk(snapshot, changes, { signal }) });
  await provideBaseFile(deps, wanted, placeBoth, { signal });
}

/** `copy` is the path of the backing file, if that is complete. */
async function takeFromCopy(
  deps: PreparerDeps,
  file: ImageFile,
  { copy, ranges }: { readonly copy: string | undefined; readonly ranges: readonly ImageRange[] },
  options: Abortable,
): Promise<void> {
  if (copy === undefined) return;
  await using opened = await open(copy, constants.O_NOFOLLOW);
  await fillFromCopy(deps, file, { copy: opened, ranges }, options);
}

/** Yields `NewDisk.bytes`. A buffer is valid until the next one is requested. */
async function* readDisk(
  snapshot: ImageFile,
  { data, zeroed, changed }: Changes,
  options: Abortable,
): AsyncGenerator<Uint8Array, void, undefined> {
  yield new Uint8Array(data.buffer, 0, data.byteLength);
  yield new Uint8Array(zeroed.buffer, 0, zeroed.byteLength);
  for await (const bytes of snapshot.read(changed, options)) {
    yield bytes;
    snapshot.recycle(bytes);
  }
}
