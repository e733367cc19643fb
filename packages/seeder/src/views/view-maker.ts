/**
 * A seeder keeps a guest view of each image that it seeds, and makes them in the background. The catalog is the only
 * state: after a restart, the views that are complete are kept again, and the others are made.
 */
import { rm } from 'node:fs/promises';
import { availableParallelism } from 'node:os';
import { countChunks, guestViewRef, imageOfGuestView, limits, publicDomain } from '@quarry/content';
import type { ImageRef, Manifest, OriginImage, PackReference } from '@quarry/content';
import { errorCode, isTimeout, messageOf, unlessAborted } from '@quarry/runtime';
import type { AbortOptions, Lifecycle } from '@quarry/runtime';
import { SeederError } from '../seeder-error.ts';
import { projectOf, waitsFor } from './decide-shares.ts';
import type { Ownership, Project } from './decide-shares.ts';
import { createFairTurns } from './fair-turns.ts';
import { forgetStale, isOwn } from './own-views.ts';
import { provideView } from './provide-view.ts';
import type { Attempt, ProvideViewDeps } from './provide-view.ts';
import { createViewSpace } from './view-space.ts';
import type { DisplaceImages, Holder, ViewSpaceDeps } from './view-space.ts';

export interface ViewMaker {
  /**
   * Keeps a view of a seeded image until the reference is released. A missing view is made as soon as a call gives
   * `image`, which has the declared format and the owner. Until then, a community image counts as the operator's.
   */
  keep(ref: ImageRef, manifest: Manifest, image: OriginImage | undefined): PackReference;
  /**
   * Call it before an image is cut. It waits for the view of the image's original (see `waitsFor`). A snapshot that
   * is cut earlier shares no chunk with a compressed original, so each host would get all of it from the seeder.
   * Rejects only with the signal's reason.
   */
  awaitOriginal(image: OriginImage, options: AbortOptions): Promise<void>;
  /** Whether an attempt to make the view of this image is queued or runs. False while it waits for a retry. */
  isMaking(ref: ImageRef): boolean;
  /**
   * Deletes views until an image of this size and owner fits into the store. They are made again when there is room. If
   * the image would not fit without them, they stay. Resolves to an upper bound of the bytes that could still give way.
   */
  giveWay(imageBytes: number, ownership: Ownership): Promise<number>;
  /** Sets the function that is called for a view of the operator, if the views of users free too little. */
  onNoRoom(displace: DisplaceImages): void;
}

export interface ViewMakerDeps extends ProvideViewDeps, Omit<ViewSpaceDeps, 'store'> {
  /** Number of conversions for the operator at a time, and as many for all users. Default: the cores, from 2 to 8. */
  readonly maxConversions?: number | undefined;
}

/** Without the extents, which can take megabytes for each image. */
type Outline = Pick<Manifest, 'id' | 'imageBytes' | 'domain' | 'packs'>;

interface Kept {
  readonly ref: ImageRef;
  readonly source: Outline;
  readonly ending: AbortController;
  image: OriginImage | undefined;
  references: number;
  /** Undefined while the view is missing or incomplete. */
  view?: Outline | undefined;
  /** Stays after a loss of chunks, so that the others need not be stored again. */
  viewReference?: PackReference | undefined;
  /** Number of failures and losses. */
  setbacks: number;
  cancelRetry?: (() => void) | undefined;
  /** The attempt that is queued or runs. `ended` never rejects. */
  making?: { readonly attempt: Attempt; readonly stopping: AbortController; readonly ended: Promise<void> } | undefined;
}

/** The delay is four times as long after each setback. */
const FIRST_RETRY_MS = 1000;
const MAX_RETRY_MS = 6 * 3_600_000;
/** With two, a project cannot take all places. More than eight would only wait for the disk. */
const MIN_CONVERSIONS = 2;
const MAX_CONVERSIONS = 8;
/** Inspections run on the main thread, and each has two manifests in memory. */
const MAX_INSPECTIONS = 2;
/** Maximum size of the new chunks in a view that only reorders its image. Deleting such a view gains nothing. */
const NEGLIGIBLE_BYTES = 2 * limits.fixedChunkBytes;

export function openViewMaker(deps: ViewMakerDeps, lifecycle: Lifecycle): ViewMaker {
  const { store, catalog, clock, logger } = deps;
  const { maxConversions = Math.min(MAX_CONVERSIONS, Math.max(MIN_CONVERSIONS, availableParallelism())) } = deps;
  const all = new Map<ImageRef, Kept>();
  const running = new Set<Promise<void>>();
  let displaceImages: DisplaceImages | undefined;
  const space = createViewSpace(
    deps,
    () => Array.from(all.values(), (kept) => ({ ...holdingOf(deps, kept), giveWay: () => giveWay(kept) })),
    () => [...all.values()].flatMap(({ making }) => making?.attempt ?? []),
    async (missingBytes) => await displaceImages?.(missingBytes),
  );
  const queues = { inspections: createFairTurns(MAX_INSPECTIONS), conversions: createFairTurns(maxConversions), space };

  const background = (work: Promise<void>): void => {
    const done = work
      .catch((error: unknown) => logger.error('could not delete a guest view', { error }))
      .finally(() => running.delete(done));
    running.add(done);
  };
  const begin = (kept: Kept): void => {
    kept.cancelRetry?.();
    kept.cancelRetry = undefined;
    const { ref, source, image, ending } = kept;
    const stopping = new AbortController();
    const signal = AbortSignal.any([ending.signal, stopping.signal]);
    const project = projectOfKept(kept);
    const attempt = { ref, source: source.id, image, project, signal, reserved: undefined, isConverting: false };
    const ended = provideView(deps, queues, attempt)
      .then(
        (view) => {
          if (!ending.signal.aborted && view) retain(kept, outlineOf(view));
        },
        (error: unknown) => {
          if (ending.signal.aborted) return;
          const canRetry = report(deps, kept, error);
          if (canRetry) retry(kept);
        },
      )
      .catch((error: unknown) => logger.error('could not keep a guest view', { image: ref, error }))
      .then(() => {
        if (kept.making?.attempt === attempt) kept.making = undefined;
      });
    kept.making = { attempt, stopping, ended };
    background(ended.then(() => forgetStale(deps, ref))); // the image may have been deleted meanwhile
  };
  const retain = (kept: Kept, view: Outline | undefined): void => {
    const earlier = kept.viewReference;
    kept.view = view;
    kept.viewReference = view && store.reference(view.packs);
    earlier?.release();
  };
  const retry = (kept: Kept): void => {
    kept.view = undefined;
    kept.cancelRetry?.();
    kept.cancelRetry = clock.after(Math.min(MAX_RETRY_MS, FIRST_RETRY_MS * 4 ** kept.setbacks), () => begin(kept));
    kept.setbacks += 1;
  };
  const end = (kept: Kept): void => {
    kept.ending.abort(new Error('the image is no longer seeded'));
    kept.cancelRetry?.();
    retain(kept, undefined);
    if (all.get(kept.ref) === kept) all.delete(kept.ref);
  };
  const giveWay = async (kept: Kept): Promise<void> => {
    kept.making?.stopping.abort(new SeederError('SEEDER_NO_ROOM', 'another image needs the room in the store'));
    await kept.making?.ended;
    if (!kept.view) return;
    logger.warn('the store is full, so a guest view is deleted', { image: kept.ref });
    retain(kept, undefined);
    retry(kept);
    await deps.forget(guestViewRef(kept.ref), (record) => isOwn(deps, record));
  };
  const stopListening = store.onAbsent((pack) => {
    for (const kept of all.values()) if (kept.view?.packs.includes(pack)) retry(kept);
  });
  const stopWatching = catalog.onChange((ref, records) => {
    const image = imageOfGuestView(ref);
    if (!image) return background(forgetStale(deps, ref));
    const kept = all.get(image);
    if (!kept?.view || records.some(({ manifest }) => manifest === kept.view?.id)) return;
    retain(kept, undefined);
    retry(kept);
  });
  lifecycle.onClose('guest views', async () => {
    stopListening();
    stopWatching();
    for (const kept of all.values()) end(kept);
    await Promise.all(running);
    await rm(deps.directory, { recursive: true, force: true });
  });

  return {
    keep(ref, manifest, image) {
      if (lifecycle.signal.aborted) return { release() {} };
      const earlier = all.get(ref);
      if (earlier && earlier.source.id !== manifest.id) end(earlier);
      const source = outlineOf(manifest);
      const kept = all.get(ref) ?? { ref, source, image, ending: new AbortController(), references: 0, setbacks: 0 };
      all.set(ref, kept);
      const isDue = kept !== earlier || needsNewAttempt(kept, image);
      kept.image = image ?? kept.image;
      kept.references += 1;
      if (isDue) begin(kept);
      return {
        release() {
          kept.references -= 1;
          if (kept.references === 0) end(kept);
        },
      };
    },
    awaitOriginal: (image, options) => awaitOriginal(image.baseImage && all.get(image.baseImage), image, options),
    isMaking: (ref) => all.get(ref)?.making !== undefined,
    giveWay: (imageBytes, ownership) => space.giveWay(imageBytes, projectOf(ownership)),
    onNoRoom: (displace) => void (displaceImages = displace),
  };
}

function outlineOf({ id, imageBytes, domain, packs }: Manifest): Outline {
  return { id, imageBytes, domain, packs };
}

function projectOfKept({ image, source }: Kept): Project {
  return projectOf({ ...image, domain: source.domain });
}

/** A view counts with the plain size of the packs that it does not share with its image. */
function holdingOf({ store }: ViewMakerDeps, kept: Kept): Omit<Holder, 'giveWay'> {
  const { source, view, making } = kept;
  const sets = view?.packs.flatMap((pack) => (source.packs.includes(pack) ? [] : (store.present(pack) ?? [])));
  const ownBytes = (sets ?? []).reduce((sum, set) => sum + countChunks(set) * limits.fixedChunkBytes, 0);
  const { temporaryBytes = 0, storedBytes = 0 } = making?.attempt.reserved ?? {};
  const viewBytes = (ownBytes > NEGLIGIBLE_BYTES ? ownBytes : 0) + temporaryBytes + storedBytes;
  return { project: projectOfKept(kept), imageBytes: source.imageBytes, viewBytes };
}

/** Logs why an image has no view. Returns whether a later attempt can succeed. */
function report({ logger }: ViewMakerDeps, { ref, setbacks }: Kept, error: unknown): boolean {
  const code = errorCode(error);
  if (code === 'SEEDER_IMAGE_REFUSED' || isTimeout(error)) {
    const reason = isTimeout(error) ? 'the conversion took too long' : messageOf(error);
    logger.info('an image gets no guest view, so hosts download it as usual', { image: ref, reason });
    return false;
  }
  if (setbacks === 0 && code !== 'SEEDER_NO_QEMU_IMG')
    logger.warn('cannot make a guest view now. Quarry tries again later', { image: ref, error });
  return true;
}

function needsNewAttempt(kept: Kept, image: Kept['image']): boolean {
  const awaitsRetry = kept.cancelRetry !== undefined;
  const hasNewMetadata = image !== undefined && kept.image === undefined;
  return awaitsRetry || hasNewMetadata;
}

async function awaitOriginal(original: Kept | undefined, image: OriginImage, options: AbortOptions): Promise<void> {
  if (!original?.making) return;
  const { attempt, ended } = original.making;
  const isPublic = original.source.domain === publicDomain;
  if (waitsFor(projectOf(image), { ...attempt, isPublic })) await unlessAborted(ended, options);
}
