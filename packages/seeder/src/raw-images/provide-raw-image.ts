/** A single attempt to find or build the raw image of an image. */
import { rawImageKey, imageKeyOf, isOfImage, possibleRawImageRef } from '@quarry/content';
import type { DedupScope, ImageKey, ImageRef, Manifest, ManifestId, OriginImage } from '@quarry/content';
import { ImageError, isAllPresent, rangeOf } from '@quarry/image';
import { within } from '@quarry/runtime';
import type { Abortable } from '@quarry/runtime';
import { convertRawImage } from './convert-raw-image.ts';
import type { ConvertRawImageDeps } from './convert-raw-image.ts';
import type { FairQueue } from './fair-queue.ts';
import { refusal } from './inspect-image.ts';
import { findOwn, isRawImageOf } from './own-raw-images.ts';
import type { OwnRawImagesDeps } from './own-raw-images.ts';
import { shareChunks, type RawImageSource } from './share-chunks.ts';
import type { Reserver, RawImageSpace } from './raw-image-space.ts';

export interface ProvideRawImageDeps extends ConvertRawImageDeps, OwnRawImagesDeps {
  /**
   * Adopts a raw image signed by another seeder. If it resolves to a manifest, this seeder has published that manifest.
   * `rawImage` carries the key of the raw image, not of the source image.
   */
  readonly adoptRawImage?: (
    rawImage: ImageKey & { readonly dedupScope: DedupScope },
    options: Abortable & { readonly needsChunks: boolean },
  ) => Promise<Manifest | undefined>;
  /** Returns a read-through view of the cache, which fetches missing chunks from hosts without caching them. */
  readonly withHosts?: (dedupScope: DedupScope, options: Abortable) => RawImageSource['cache'];
}

/**
 * State shared by all attempts. Inspections and conversions have separate queues, so that a raw image derived from
 * qcow2 tables never waits for qemu-img.
 */
export interface Queues {
  readonly inspections: FairQueue;
  readonly conversions: FairQueue;
  readonly space: Pick<RawImageSpace, 'reserve'>;
}

export interface Attempt extends Reserver, Abortable {
  readonly ref: ImageRef;
  /**
   * ID of the source image's manifest. Manifests are large, so it is loaded only while the attempt holds a queue slot.
   */
  readonly source: ManifestId;
  /** The image's metadata from the origin. Without it, the attempt only looks for an existing, complete raw image. */
  readonly image: OriginImage | undefined;
  /** Whether the seeder must hold all chunks of the raw image. */
  readonly isKept: boolean;
  /** Whether source chunks that are missing from the cache can be fetched from hosts. */
  readonly mayFetch: boolean;
  isConverting: boolean;
}

/** An image that passed inspection and requires conversion. */
interface Inspected {
  readonly key: ImageKey;
  readonly format: string;
}

/** Time limit for holding a queue slot: this base time plus one millisecond per KiB of the image. */
const MIN_TIMEOUT_MS = 600_000;
const BYTES_PER_MS = 1024;

/**
 * Resolves to the raw image's manifest, or to undefined if the source image was deleted, its metadata is unavailable,
 * or it is missing chunks that the attempt is not allowed to fetch.
 * @throws the errors of `convertRawImage`; RUNTIME_STALLED if the inspection or the conversion times out
 */
export async function provideRawImage(
  deps: ProvideRawImageDeps,
  queues: Queues,
  attempt: Attempt,
): Promise<Manifest | undefined> {
  const { project, image, signal } = attempt;
  const timeoutMs = MIN_TIMEOUT_MS + (image?.imageBytes ?? 0) / BYTES_PER_MS;
  const runQueued = <T>(queue: FairQueue, work: (options: Abortable) => Promise<T>): Promise<T> =>
    queue(project, () => within(deps.clock, timeoutMs, signal, work), { signal });
  const found = await runQueued(queues.inspections, (options) => findOrShare(deps, attempt, options));
  if (!found || !('format' in found)) return found;
  return await runQueued(queues.conversions, async (options) => {
    attempt.isConverting = true;
    const startedMs = deps.clock.now();
    const manifest = await deps.catalog.findManifest(attempt.source, options);
    if (!manifest) return undefined;
    const source = sourceOf(deps, found.key, manifest, options);
    const rawImage =
      (await adopt(deps, source, attempt.isKept, options)) ??
      (await convertRawImage(deps, source, {
        ...options,
        format: found.format,
        isNice: project !== undefined,
        reserve: (space) => queues.space.reserve(attempt, space, options),
      }));
    return logPublished(deps, attempt.ref, rawImage, startedMs);
  });
}

async function findOrShare(
  deps: ProvideRawImageDeps,
  { ref, source, image, isKept, mayFetch }: Attempt,
  { signal }: Abortable,
): Promise<Manifest | Inspected | undefined> {
  const { cache, catalog, clock } = deps;
  const startedMs = clock.now();
  const record = await findOwn(deps, ref);
  if (record?.manifest !== source) return undefined;
  const key = imageKeyOf(record);
  if (!key) throw refusal('the image has no Glance hash, which hosts need to look up its raw image');
  const rawImageRef = possibleRawImageRef(ref);
  if (!rawImageRef) throw refusal('the image name is too long');
  const known = await findOwn(deps, rawImageRef);
  const found =
    known && isRawImageOf(record, known) ? await catalog.findManifest(known.manifest, { signal }) : undefined;
  if (found && (!isKept || isAllPresent(cache, found, rangeOf(found.imageBytes)))) return found;
  if (!image) return undefined;
  if (!isOfImage(image)(record)) throw refusal('Glance now has a different image with this ID');
  const manifest = await catalog.findManifest(source, { signal });
  if (!manifest) return undefined;
  const file = sourceOf(deps, key, manifest, { signal });
  if (!isAllPresent(cache, manifest, rangeOf(manifest.imageBytes))) {
    if (isKept) throw new ImageError('IMAGE_CHUNKS_ABSENT', `chunks of image ${ref} are no longer in the cache`);
    const adopted = await adopt(deps, file, false, { signal });
    if (adopted || !mayFetch) return adopted && logPublished(deps, ref, adopted, startedMs);
  }
  const shared = await shareChunks(deps, { ...file, declared: image.format }, { signal });
  return shared.rawImage ? logPublished(deps, ref, shared.rawImage, startedMs) : { key, format: shared.format };
}

function sourceOf(deps: ProvideRawImageDeps, key: ImageKey, manifest: Manifest, options: Abortable): RawImageSource {
  return { key, manifest, cache: deps.withHosts?.(manifest.dedupScope, options) ?? deps.cache };
}

async function adopt(
  deps: ProvideRawImageDeps,
  { key, manifest }: RawImageSource,
  needsChunks: boolean,
  options: Abortable,
) {
  return await deps.adoptRawImage?.(
    { ...rawImageKey(key), dedupScope: manifest.dedupScope },
    { ...options, needsChunks },
  );
}

function logPublished(
  { logger, clock }: ProvideRawImageDeps,
  image: ImageRef,
  rawImage: Manifest,
  startedMs: number,
): Manifest {
  logger.info('raw image published', { image, bytes: rawImage.imageBytes, durationMs: clock.now() - startedMs });
  return rawImage;
}
