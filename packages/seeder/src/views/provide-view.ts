/** One attempt to find or make the guest view of an image. */
import { guestViewKey, imageKeyOf, isOfImage, possibleViewRef } from '@quarry/content';
import type { Domain, ImageKey, ImageRef, Manifest, ManifestId, OriginImage } from '@quarry/content';
import { ImageError, isAllPresent, rangeOf } from '@quarry/image';
import { within } from '@quarry/runtime';
import type { Abortable } from '@quarry/runtime';
import { convertView } from './convert-view.ts';
import type { ConvertViewDeps } from './convert-view.ts';
import type { FairTurns } from './fair-turns.ts';
import { refusal } from './inspect-image.ts';
import { findOwn, isViewOf } from './own-views.ts';
import type { OwnViewsDeps } from './own-views.ts';
import { shareChunks, type ViewSource } from './share-chunks.ts';
import type { Reserver, ViewSpace } from './view-space.ts';

export interface ProvideViewDeps extends ConvertViewDeps, OwnViewsDeps {
  /**
   * Takes over the view of another seeder. If it resolves to a manifest, this seeder has published it. `view` has the
   * key of the view, not that of its image.
   */
  readonly adoptView?: (
    view: ImageKey & { readonly domain: Domain },
    options: Abortable & { readonly needsChunks: boolean },
  ) => Promise<Manifest | undefined>;
  /** The cache as if it had all chunks. Those that it lacks come from hosts, and are not stored. */
  readonly withHosts?: (domain: Domain, options: Abortable) => ViewSource['cache'];
}

/** What all attempts share. There are two queues, so that a view from tables never waits for qemu-img. */
export interface Queues {
  readonly inspections: FairTurns;
  readonly conversions: FairTurns;
  readonly space: Pick<ViewSpace, 'reserve'>;
}

export interface Attempt extends Reserver, Abortable {
  readonly ref: ImageRef;
  /** The manifest of the image. It is large, so it is only loaded during a turn. */
  readonly source: ManifestId;
  /** Without it, the attempt only looks for a complete view. */
  readonly image: OriginImage | undefined;
  /** Whether the seeder must have all chunks of the view. */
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
 * Resolves to the view, or to undefined if the image is gone, is not described, or lacks chunks that may not be fetched.
 * @throws as `convertView`; RUNTIME_STALLED if a turn takes too long
 */
export async function provideView(
  deps: ProvideViewDeps,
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
    const view =
      (await adopt(deps, source, attempt.isKept, options)) ??
      (await convertView(deps, source, {
        ...options,
        format: found.format,
        isNice: project !== undefined,
        reserve: (space) => queues.space.reserve(attempt, space, options),
      }));
    return logPublished(deps, attempt.ref, view, begunMs);
  });
}

async function findOrShare(
  deps: ProvideViewDeps,
  { ref, source, image, isKept, mayFetch }: Attempt,
  { signal }: Abortable,
): Promise<Manifest | Inspected | undefined> {
  const { cache, catalog, clock } = deps;
  const begunMs = clock.now();
  const record = await findOwn(deps, ref);
  if (record?.manifest !== source) return undefined;
  const key = imageKeyOf(record);
  if (!key) throw refusal('it has no hash from Glance, by which hosts find its raw image');
  const viewRef = possibleViewRef(ref);
  if (!viewRef) throw refusal('its name is too long');
  const known = await findOwn(deps, viewRef);
  const found = known && isViewOf(record, known) ? await catalog.findManifest(known.manifest, { signal }) : undefined;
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
  return shared.view ? logPublished(deps, ref, shared.view, begunMs) : { key, format: shared.format };
}

function sourceOf(deps: ProvideViewDeps, key: ImageKey, manifest: Manifest, options: Abortable): ViewSource {
  return { key, manifest, cache: deps.withHosts?.(manifest.domain, options) ?? deps.cache };
}

async function adopt(deps: ProvideViewDeps, { key, manifest }: ViewSource, needsChunks: boolean, options: Abortable) {
  return await deps.adoptView?.({ ...guestViewKey(key), domain: manifest.domain }, { ...options, needsChunks });
}

function logPublished({ logger, clock }: ProvideViewDeps, image: ImageRef, view: Manifest, begunMs: number): Manifest {
  logger.info('raw image published', { image, bytes: view.imageBytes, durationMs: clock.now() - begunMs });
  return view;
}
