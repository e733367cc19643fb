/**
 * A seeder keeps a guest view of each image that it seeds. It makes them in the background, one at a time. The catalog
 * is the only state: after a restart, the views that are complete are kept again, and the others are made.
 */
import { isOfImage, countChunks, guestViewRef, imageOfGuestView, limits, possibleViewRef } from '@quarry/content';
import { viewedImageKey } from '@quarry/content';
import type { ImageRecord, ImageRef, Manifest, OriginImage, PackReference } from '@quarry/content';
import { isAllPresent } from '@quarry/image';
import { createKeyedSemaphore, createSemaphore, errorCode, messageOf, unlessAborted } from '@quarry/runtime';
import { isTimeout, within } from '@quarry/runtime';
import type { Lifecycle, AbortOptions } from '@quarry/runtime';
import { refusal } from './inspect-image.ts';
import { makeView } from './make-view.ts';
import type { MakeViewDeps } from './make-view.ts';

export interface ViewMaker {
  /**
   * Keeps a view of a seeded image until the reference is released. A missing view is made as soon as a call gives
   * `image`, which has the declared format.
   */
  keep(ref: ImageRef, manifest: Manifest, image: OriginImage | undefined): PackReference;
  /**
   * Call it before an image is cut. Resolves when the attempt to make the view of its original has ended, or at once
   * if none runs. A snapshot that is cut earlier shares no chunk with a compressed original, so each host would get
   * all of it from the seeder. Rejects only with the signal's reason.
   */
  awaitOriginal(image: OriginImage, options: AbortOptions): Promise<void>;
  /** Whether an attempt to make the view of this image is queued or runs. False while it waits for a retry. */
  isMaking(ref: ImageRef): boolean;
  /**
   * Deletes views, the largest first, until an image of this size fits into the store. They are made again when there
   * is room. If the image would not fit without them, they stay. Resolves to an upper bound of the space of views.
   */
  giveWay(imageBytes: number): Promise<number>;
}

export interface ViewMakerDeps extends MakeViewDeps {
  /** Deletes the records of a view that `which` selects, and the packs that only they use. */
  readonly forget: (view: ImageRef, which: (record: ImageRecord) => boolean) => Promise<unknown>;
}

type Turns = ReturnType<typeof createKeyedSemaphore>;

interface Kept {
  readonly ref: ImageRef;
  readonly source: Manifest;
  readonly ending: AbortController;
  image: OriginImage | undefined;
  references: number;
  /** Undefined while the view is missing or incomplete. */
  view?: Manifest | undefined;
  /** Stays after a loss of chunks, so that the others need not be stored again. */
  viewReference?: PackReference | undefined;
  /** Number of failures and losses. */
  setbacks: number;
  cancelRetry?: (() => void) | undefined;
  /** The attempt that is queued or runs. Never rejects. */
  providing?: Promise<unknown> | undefined;
}

/** The delay is four times as long after each setback. */
const FIRST_RETRY_MS = 1000;
const MAX_RETRY_MS = 6 * 3_600_000;
/** Time for one view: this much, and a millisecond for each KiB of the image. */
const MIN_TIMEOUT_MS = 600_000;

export function openViewMaker(deps: ViewMakerDeps, lifecycle: Lifecycle): ViewMaker {
  const { store, catalog, clock, logger } = deps;
  const all = new Map<ImageRef, Kept>();
  const running = new Set<Promise<void>>();
  const [ofDomain, ofAll] = [createKeyedSemaphore(1), createSemaphore(1)];
  // Each project has one place in the queue, because a small image can take minutes.
  const inTurn: Turns = (domain, work, options) => ofDomain(domain, () => ofAll.run(work, options), options);

  const background = (work: Promise<void>): void => {
    const done = work
      .catch((error: unknown) => logger.error('could not delete a guest view', { error }))
      .finally(() => running.delete(done));
    running.add(done);
  };
  const begin = (kept: Kept): void => {
    kept.cancelRetry?.();
    kept.cancelRetry = undefined;
    const { signal } = kept.ending;
    const providing = provide(deps, kept, inTurn).then(
      (view) => !signal.aborted && view && retain(kept, view),
      (error: unknown) => !signal.aborted && report(deps, kept, error) && retry(kept),
    );
    const attempt = Promise.allSettled([providing]).then(() => {
      if (kept.providing === attempt) kept.providing = undefined;
    });
    kept.providing = attempt;
    background(providing.then(() => forgetStale(deps, kept.ref))); // the image may have been deleted meanwhile
  };
  const retain = (kept: Kept, view: Manifest | undefined): void => {
    const earlier = kept.viewReference;
    kept.view = view;
    kept.viewReference = view && store.reference(view.packs);
    earlier?.release();
  };
  const retry = (kept: Kept): void => {
    kept.view = undefined;
    kept.cancelRetry = clock.after(Math.min(MAX_RETRY_MS, FIRST_RETRY_MS * 4 ** kept.setbacks), () => begin(kept));
    kept.setbacks += 1;
  };
  const end = (kept: Kept): void => {
    kept.ending.abort(new Error('the image is no longer seeded'));
    kept.cancelRetry?.();
    retain(kept, undefined);
    if (all.get(kept.ref) === kept) all.delete(kept.ref);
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
  });

  return {
    keep(ref, source, image) {
      if (lifecycle.signal.aborted || image?.name.endsWith('-shelved')) return { release() {} };
      const earlier = all.get(ref);
      if (earlier && earlier.source.id !== source.id) end(earlier);
      const kept = all.get(ref) ?? { ref, source, image, ending: new AbortController(), references: 0, setbacks: 0 };
      all.set(ref, kept);
      const isDue = kept !== earlier || kept.cancelRetry || (image && !kept.image);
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
    async awaitOriginal({ baseImage }, options) {
      const providing = baseImage && all.get(baseImage)?.providing;
      if (providing) await unlessAborted(providing, options);
    },
    isMaking: (ref) => all.get(ref)?.providing !== undefined,
    async giveWay(imageBytes) {
      const sized = Array.from(all.values(), (kept) => ({ kept, bytes: ownBytesOf(deps, kept) }));
      let viewBytes = sized.reduce((sum, { bytes }) => sum + bytes, 0);
      for (const { kept, bytes } of sized.sort((a, b) => b.bytes - a.bytes)) {
        const missingBytes = bytes > 0 ? imageBytes - (await roomFor(deps, imageBytes)) : 0;
        if (missingBytes <= 0 || missingBytes > viewBytes) break;
        viewBytes -= bytes;
        if (!kept.view) continue;
        logger.warn('the store is full, so a guest view is deleted', { image: kept.ref });
        retain(kept, undefined);
        retry(kept);
        await deps.forget(guestViewRef(kept.ref), (record) => isOwn(deps, record));
      }
      return viewBytes;
    },
  };
}

/** Finds the complete view of an image, or makes it. Resolves to undefined if the image is gone or not described. */
async function provide(deps: ViewMakerDeps, kept: Kept, inTurn: Turns): Promise<Manifest | undefined> {
  const { store, catalog, clock, logger } = deps;
  const { ref, source, image } = kept;
  const { signal } = kept.ending;
  const record = await findOwn(deps, ref);
  if (record?.manifest !== source.id) return undefined;
  const key = viewedImageKey(record);
  const viewRef = possibleViewRef(ref);
  if (!viewRef) throw refusal('its name is too long');
  const known = await findOwn(deps, viewRef);
  const found = known && isViewOf(record, known) ? await catalog.findManifest(known.manifest, { signal }) : undefined;
  if (found && isAllPresent(store, found, { from: 0, to: found.imageBytes })) return found;
  if (!image) return undefined;
  if (!isOfImage(image)(record)) throw refusal('the origin has another image with this id now');
  const { format, imageBytes } = image;
  return await inTurn(
    source.domain,
    async () => {
      const begunMs = clock.now();
      const view = await within(clock, MIN_TIMEOUT_MS + imageBytes / 1024, signal, (options) =>
        makeView(deps, { key, manifest: source, format }, options),
      );
      logger.info('guest view published', { image: ref, bytes: view.imageBytes, durationMs: clock.now() - begunMs });
      return view;
    },
    { signal },
  );
}

/** Free space, and the space of packs that can be evicted. */
async function roomFor({ store, freeBytes }: ViewMakerDeps, imageBytes: number): Promise<number> {
  const free = await freeBytes();
  if (free >= imageBytes) return free;
  const { keptBytes, heldBytes } = await store.evict(Infinity); // evicts nothing
  return free + keptBytes - heldBytes;
}

/** The plain size of the packs that a view does not share with its image. */
function ownBytesOf({ store }: ViewMakerDeps, { source, view }: Kept): number {
  const sets = view?.packs.flatMap((pack) => (source.packs.includes(pack) ? [] : (store.present(pack) ?? [])));
  return (sets ?? []).reduce((sum, set) => sum + countChunks(set) * limits.fixedChunkBytes, 0);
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

/** Deletes the view of an image that this seeder has deleted, or has replaced with another one. */
async function forgetStale(deps: ViewMakerDeps, ref: ImageRef): Promise<void> {
  const viewRef = possibleViewRef(ref);
  const view = viewRef && (await findOwn(deps, viewRef));
  const image = view && (await findOwn(deps, ref));
  if (!view || (image && isViewOf(image, view))) return;
  await deps.forget(view.ref, (other) => isOwn(deps, other) && other.publishedAtMs === view.publishedAtMs);
}

function isViewOf(image: ImageRecord, view: ImageRecord): boolean {
  return isOfImage(viewedImageKey(image))(view) && view.domain === image.domain;
}

async function findOwn(deps: ViewMakerDeps, ref: ImageRef): Promise<ImageRecord | undefined> {
  return (await deps.catalog.findRecords(ref)).find((record) => isOwn(deps, record));
}

function isOwn({ signer }: ViewMakerDeps, { publisher }: ImageRecord): boolean {
  return Buffer.compare(publisher, signer.publicKey) === 0;
}
