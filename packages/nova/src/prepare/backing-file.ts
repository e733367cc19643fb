/** The backing file of an unshelved instance's disk: the base file of the image that the instance was created from. */
import type { RunningDownload, SlowUnshelve } from '@quarry/download/records';
import type { GlanceImage } from '@quarry/gateway';
import { codesOf, type Abortable } from '@quarry/runtime';
import { asErrorOfBaseImage, slowBecause } from '../slow/causes.ts';
import type { BaseInspection } from '../writer/disk-writer.ts';
import type { BackingFile, BaseImages } from './base-images.ts';
import type { DiskDigests } from './compare-disks.ts';
import { downloadOf } from './decide.ts';
import { fetchEarly, type EarlyFetch } from './fetch-early.ts';
import type { DiskPlan } from './plan-disk.ts';
import type { PreparerDeps } from './preparer-deps.ts';

export interface Backing extends BackingFile {
  readonly image: GlanceImage;
}

interface BackingResult {
  /** Undefined if the disk must be flat, that is, contain all of its data and have no backing file. */
  readonly backing?: Backing;
  /** Set if the disk must be flat although the snapshot has a base image. */
  readonly flatCause?: SlowUnshelve;
}

interface BackingScan {
  /** The digests of the backing file's clusters. Empty if there is no backing file. */
  readonly digests: DiskDigests;
  /** False if the prefetched chunks did not fit in the cache, and were written to a whole base file instead. */
  readonly hasCacheSpace: boolean;
}

const BASE_GONE = slowBecause(
  'base-image',
  'Glance does not let the user read the base image, so the disk contains all data instead of only the changed blocks',
);
const NO_SEEDER = slowBecause(
  'seeder-down',
  'no seeder was connected, so the disk contains all data and Nova had to download the base image',
);
/** Error codes that mean that no connected host can supply an image. */
const NO_SOURCE = new Set(['SWARM_NOT_SIGNED', 'IMAGE_UNKNOWN_LAYOUT', 'IMAGE_CHUNKS_ABSENT']);

/**
 * Adds the base image to `_base` if it is missing. The result has no backing file in two cases:
 * - the caller cannot read the base image in Glance;
 * - all seeders are down and no host can supply the image. Nova then downloads the base image itself and rebases the
 *   flat disk onto it.
 * @throws the same errors as `BaseImages.provide`
 */
export async function ensureBackingFile(
  { baseImages, hasSeeder, logger }: Pick<PreparerDeps, 'hasSeeder' | 'logger'> & { readonly baseImages: BaseImages },
  unshelve: DiskPlan & Pick<BaseInspection, 'lazyObstacle' | 'guestObstacle'>,
  { signal }: Abortable,
): Promise<BackingResult> {
  const { image, rawImage, baseImage } = unshelve;
  if (!baseImage) return downloadOf(image).baseImage === undefined ? {} : { flatCause: BASE_GONE };
  const lazyObstacle = unshelve.guestObstacle ?? unshelve.lazyObstacle;
  const maxBytes = rawImage.manifest.imageBytes;
  try {
    const file = await baseImages.provide(baseImage, { snapshot: image.ref, maxBytes, lazyObstacle, signal });
    return { backing: { ...file, image: baseImage } };
  } catch (error) {
    if (hasSeeder(baseImage.ref) || !codesOf(error).some((code) => NO_SOURCE.has(code)))
      throw signal.aborted ? error : asErrorOfBaseImage(error);
    logger.info('cannot get the base image without a seeder, so the disk contains all data', {
      image: image.ref,
      error,
    });
    return { flatCause: NO_SEEDER };
  }
}

/**
 * Returns the digests of the backing file, and reads the whole file if they are not known. During that read, it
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
    return { digests: file.digests, hasCacheSpace: await prefetching };
  } catch (error) {
    throw signal.aborted ? error : asErrorOfBaseImage(error);
  }
}
