/** One attempt to find or make the raw image of an image. */
import { rawImageKey, imageKeyOf, isOfImage, possibleRawImageRef } from '@quarry/content';
import type { DedupScope, ImageKey, ImageRef, Manifest, ManifestId, OriginImage } from '@quarry/content';
import { ImageError, isAllPresent, rangeOf } from '@quarry/image';
import { within } from '@quarry/runtime';
import type { Abortable } from '@quarry/runtime';
import { convertRawImage } from './convert-raw-image.ts';
import type { ConvertRawImageDeps } from './convert-raw-image.ts';
import type { FairTurns } from './fair-turns.ts';
import { refusal } from './inspect-image.ts';
import { findOwn, isRawImageOf } from './own-raw-images.ts';
import type { OwnRawImagesDeps } from './own-raw-images.ts';
import { shareChunks, type RawImageSource } from './share-chunks.ts';
import type { Reserver, RawImageSpace } from './raw-image-space.ts';

export interface ProvideRawImageDeps extends ConvertRawImageDeps, OwnRawImagesDeps {
  /**
   * Takes over the raw image of another seeder. If it resolves to a manifest, this seeder has published it. `rawImage`
   * has the key of the raw image, not that of its image.
   */
  readonly adoptRawImage?: (
    rawImage: ImageKey & { readonly dedupScope: DedupScope },
    options: Abortable & { readonly needsChunks: boolean },
  ) => Promise<Manifest | undefined>;
  /** The cache as if it had all chunks. Those that it lacks come from hosts, and are not cached. */
  readonly withHosts?: (dedupScope: DedupScope, options: Abortable) => RawImageSource['cache'];
}

/** What all attempts share. There are two queues, so that a raw image from tables never waits for qemu-img. */
export interface Queues {
  readonly inspections: FairTurns;
  readonly conversions: FairTurns;
  readonly space: Pick<RawImageSpace, 'reserve'>;
}

export interface Attempt extends Reserver, Abortable {
  readonly ref: ImageRef;
  /** The manifest of the image. It is large, so it is only loaded during a turn. */
  readonly source: ManifestId;
  /** Without it, the attempt only looks for a complete raw image. */
  readonly image: OriginImage | undefined;
  /** Whether the seeder must have all chunks of the raw image. */
  readonly isKept: boolean;
  /** Whether chunks of the image that the cache lacks may come from hosts. */
  readonly mayFetch: boolean;
  isConverting: boolean;
}

/** An image that has passed the inspection, and needs a conversion. */
interface Inspected {
  readonly key: ImageKey;
  readonly format: string;
}

/** Time for one turn: this much, and a millisecond for each KiB of the image. */
const MIN_TIMEOUT_MS = 600_000;
const BYTES_PER_MS = 1024;

/**
 * Resolves to the raw image, or to undefined if the image is gone, is not described, or lacks chunks that may not be
 * fetched.
 * @throws as `convertRawImage`; RUNTIME_STALLED if a turn takes too long
 */
export async function provideRawImage(
  deps: ProvideRawImageDeps,
  queues: Queues,
  attempt: Attempt,
): Promise<Manifest | undefined> {
  const { project, image, signal } = attempt;
  const timeoutMs = MIN_TIMEOUT_MS + (image?.imageBytes ?? 0) / BYTES_PER_MS;
  const inTurn = <T>(turns: FairTurns, work: (options: Abortable) => Promise<T>): Promise<T> =>
    turns(project, () => within(deps.clock, timeoutMs, signal, work), { signal });
  const found = await inTurn(queues.inspections, (options) => findOrShare(deps, attempt, options));
  if (!found || !('format' in found)) return found;
  return await inTurn(queues.conversions, async (options) => {
    attempt.isConverting = true;
    const begunMs = deps.clock.now();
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
    return logPublished(deps, attempt.ref, rawImage, begunMs);
  });
}

async function findOrShare(
  deps: ProvideRawImageDeps,
  { ref, source, image, isKept, mayFetch }: Attempt,
  { signal }: Abortable,
): Promise<Manifest | Inspected | undefined> {
  const { cache, catalog, clock } = deps;
  const begunMs = clock.now();
  const record = await findOwn(deps, ref);
  if (record?.manifest !== source) return undefined;
  const key = imageKeyOf(record);
  if (!key) throw refusal('it has no hash from Glance, by which hosts find its raw image');
  const rawImageRef = possibleRawImageRef(ref);
  if (!rawImageRef) throw refusal('its name is too long');
  const known = await findOwn(deps, rawImageRef);
  const found =
    known && isRawImageOf(record, known) ? await catalog.findManifest(known.manifest, { signal }) : undefined;
  if (found && (!isKept || isAllPresent(cache, found, rangeOf(found.imageBytes)))) return found;
  if (!image) return undefined;
  if (!isOfImage(image)(record)) throw refusal('Glance has another image with this id now');
  const manifest = await catalog.findManifest(source, { signal });
  if (!manifest) return undefined;
  const file = sourceOf(deps, key, manifest, { signal });
  if (!isAllPresent(cache, manifest, rangeOf(manifest.imageBytes))) {
    if (isKept) throw new ImageError('IMAGE_CHUNKS_ABSENT', `the cache has lost chunks of image ${ref}`);
    const adopted = await adopt(deps, file, false, { signal });
    if (adopted || !mayFetch) return adopted && logPublished(deps, ref, adopted, begunMs);
  }
  const shared = await shareChunks(deps, { ...file, declared: image.format }, { signal });
  return shared.rawImage ? logPublished(deps, ref, shared.rawImage, begunMs) : { key, format: shared.format };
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
  begunMs: number,
): Manifest {
  logger.info('raw image published', { image, bytes: rawImage.imageBytes, durationMs: clock.now() - begunMs });
  return rawImage;
}
