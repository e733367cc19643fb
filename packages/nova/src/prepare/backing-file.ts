/** The backing file of an unshelved instance's disk: the base file of the image that the instance was created from. */
import { imageRef, type ImageRef } from '@quarry/content';
import type { RunningDownload, SlowUnshelve } from '@quarry/download/history';
import type { GlanceImage } from '@quarry/gateway';
import { codesOf, messageOf, type Abortable } from '@quarry/runtime';
import { asErrorOfBaseImage, slowBecause } from '../slow/causes.ts';
import type { BaseInspection } from '../writer/disk-writer.ts';
import type { BackingFile, BaseImages } from './base-images.ts';
import type { DiskDigests } from './compare-disks.ts';
import { downloadOf } from './decide.ts';
import { fingerprintOf, type DiskFingerprint } from './disk-fingerprint.ts';
import { fetchEarly, type EarlyFetch } from './fetch-early.ts';
import type { DiskPlan } from './plan-disk.ts';
import type { PreparerDeps } from './preparer-deps.ts';
import { reportDamage } from './report-damage.ts';

export interface Backing extends BackingFile {
  readonly ref: ImageRef;
  /** Undefined if the base image is retired. */
  readonly image: GlanceImage | undefined;
}

interface BackingResult {
  /** Without it, a prepared disk is flat, that is, it contains all of its data and has no backing file. */
  readonly backing?: Backing;
  /** Set if Nova must build the disk itself, from the snapshot's base file. */
  readonly isLeftToNova?: boolean;
  /** Why there is no backing file although the snapshot has a base image. */
  readonly cause?: SlowUnshelve;
}

type BackingDeps = Pick<PreparerDeps, 'hasSeeder' | 'wasPublic' | 'baseDigests' | 'observer' | 'logger'> & {
  readonly baseImages: BaseImages;
};

interface BackingScan {
  /** The digests of the backing file's clusters. Empty if there is no backing file. */
  readonly digests: DiskDigests;
  /** False if the prefetched chunks did not fit in the cache, and were written to a whole base file instead. */
  readonly hasCacheSpace: boolean;
}

const BASE_GONE = slowBecause(
  'base-image',
  'Glance does not let the user read the base image, and _base does not have it, so the disk contains all data',
);
const NO_SEEDER = slowBecause(
  'seeder-down',
  'no seeder was connected, so the disk contains all data and Nova had to download the base image',
);
/** Error codes that mean that no connected host can supply an image. */
const NO_SOURCE = new Set(['SWARM_NOT_SIGNED', 'IMAGE_UNKNOWN_LAYOUT', 'IMAGE_CHUNKS_ABSENT']);

/**
 * Adds the base image to `_base` if it is missing. If all seeders are down and no host can supply the image, the disk is
 * flat, and Nova downloads the base image itself. See `findRetiredBacking` for an image that the caller cannot read.
 * @throws the same errors as `BaseImages.provide`
 */
export async function ensureBackingFile(
  deps: BackingDeps,
  unshelve: DiskPlan & Pick<BaseInspection, 'lazyObstacle' | 'guestObstacle'>,
  { signal }: Abortable,
): Promise<BackingResult> {
  const { baseImages, hasSeeder, logger } = deps;
  const { image, rawImage, baseImage } = unshelve;
  if (!baseImage) return await findRetiredBacking(deps, unshelve, { signal });
  const lazyObstacle = unshelve.guestObstacle ?? unshelve.lazyObstacle;
  const maxBytes = rawImage.manifest.imageBytes;
  try {
    const options = { snapshot: image.ref, snapshotRawImage: rawImage, maxBytes, lazyObstacle, signal };
    const file = await baseImages.provide(baseImage, options);
    return { backing: { ...file, ref: baseImage.ref, image: baseImage } };
  } catch (error) {
    if (hasSeeder(baseImage.ref) || !codesOf(error).some((code) => NO_SOURCE.has(code)))
      throw signal.aborted ? error : asErrorOfBaseImage(error);
    logger.info('cannot get the base image without a seeder, so the disk contains all data', {
      image: image.ref,
      error,
    });
    return { cause: NO_SEEDER };
  }
}

/**
 * Nova rebases a disk onto a file in `_base` without asking Glance, so a retired base image can still give a thin disk.
 * However, users can list any image as the base image. Its file is therefore used only if it has the contents
 * that were public under this ID, or if the snapshot's signed manifest borrows from the image, which proves that Nova
 * will open the file anyway. Otherwise this function does not even check whether the file exists, because the duration
 * of the unshelve would reveal that.
 */
async function findRetiredBacking(
  deps: BackingDeps,
  { image, rawImage: { manifest } }: DiskPlan,
  { signal }: Abortable,
): Promise<BackingResult> {
  const { baseImages, wasPublic } = deps;
  const named = downloadOf(image).baseImage;
  if (named === undefined) return {};
  const ref = imageRef(named);
  const isBorrowed = manifest.privateBase?.key.ref === ref;
  const expected = isBorrowed ? undefined : await wasPublic(ref, { signal });
  if (!isBorrowed && !expected)
    return leaveToNova('no seeder confirmed that it was public, and the snapshot does not borrow from it');
  try {
    const file = await baseImages.findExisting(ref, { snapshot: image.ref, maxBytes: manifest.imageBytes, signal });
    if (!file) return { cause: BASE_GONE };
    const content = expected ? await readPublicFile(deps, { ...file, ref }, expected, { signal }) : file.content;
    return { backing: { ...file, content, ref, image: undefined } };
  } catch (error) {
    signal.throwIfAborted();
    return leaveToNova(messageOf(error));
  }
}

/**
 * Scans a base file before anything depends on its contents, because another project's image may have reused the ID.
 * @throws Error unless the file has the expected contents; the errors of `BaseDigests.read`
 */
async function readPublicFile(
  { baseDigests, observer }: BackingDeps,
  { ref, rawBytes, content }: Omit<Backing, 'image'>,
  expected: DiskFingerprint,
  options: Abortable,
): Promise<{ readonly digests: DiskDigests }> {
  if (rawBytes === expected.rawBytes) {
    const file = 'digests' in content ? { ...content, rawBytes } : await baseDigests.read(content.unread, options);
    const { digest } = fingerprintOf(rawBytes, file.digests);
    if (file.rawBytes === rawBytes && digest === expected.digest) return { digests: file.digests };
    if ('unread' in content) observer.foundDamagedBase(ref, content.unread);
  }
  throw new Error('its file in _base is damaged, or belongs to another image with the same ID');
}

function leaveToNova(detail: string): BackingResult {
  const reason = `Glance does not let the user read the base image, so Nova had to create the disk itself: ${detail}`;
  return { isLeftToNova: true, cause: slowBecause('base-image', reason) };
}

/**
 * Returns the digests of the backing file, and reads the whole file unless it was just verified. Meanwhile, it
 * prefetches the chunks that are expected to differ. The prefetch is speculative and never affects the digests.
 */
export async function scanBackingFile(
  deps: PreparerDeps,
  backing: Backing | undefined,
  snapshot: Pick<EarlyFetch, 'rawImage' | 'digests' | 'isWhole'>,
  { follow, signal }: Abortable & Pick<RunningDownload, 'follow'>,
): Promise<BackingScan> {
  if (!backing) return { digests: [], hasCacheSpace: true };
  if ('digests' in backing.content) return { digests: backing.content.digests, hasCacheSpace: true };
  const path = backing.content.unread;
  const scanned = new AbortController();
  const untilScanned = { follow, signal: AbortSignal.any([signal, scanned.signal]) };
  const prefetching = fetchEarly(deps, { ...snapshot, baseImage: backing.image, path }, untilScanned);
  const reading = deps.baseDigests.read(path, { signal }).finally(() => scanned.abort());
  await Promise.allSettled([reading, prefetching]);
  try {
    const file = await reading;
    if (file.rawBytes !== backing.rawBytes) throw new Error('the size of its base file in _base has changed');
    void reportDamage(deps, { backing, path, file, snapshot: snapshot.rawImage });
    return { digests: file.digests, hasCacheSpace: await prefetching };
  } catch (error) {
    throw signal.aborted ? error : asErrorOfBaseImage(error);
  }
}
