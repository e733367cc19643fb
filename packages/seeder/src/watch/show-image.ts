/** When a host's request names an image, looks up that image in Glance and adds its metadata to the watch table. */
import { imageLocator, isOfImage } from '@quarry/content';
import type { ImageRef, PeerId, SeederObstacle } from '@quarry/content';
import type { SignAnswer, SignRequest } from '@quarry/download';
import type { GlanceListing, GlanceOrigin } from '@quarry/origin';
import { createExpiringMap, createKeyedSemaphore, createSemaphore, errorCode } from '@quarry/runtime';
import { CodedError, isCodedError, messageOf, unlessAborted } from '@quarry/runtime';
import type { Abortable, Clock } from '@quarry/runtime';
import { isOutdated } from '../image-stage.ts';
import { isPurged, mayRestore } from '../purged-images.ts';
import type { Purge } from '../watch-state.ts';
import type { WatchTable } from '../watch-table.ts';
import { entryOf, type ListedEntry } from './image-lister.ts';
import type { SeedService } from './seed-service.ts';

export interface ShowDeps {
  readonly glance: Pick<GlanceOrigin, 'showMetadata' | 'presenceOf'>;
  readonly table: WatchTable;
  readonly seedService: SeedService;
  /** Whether the seeder polls Glance's image list periodically. */
  readonly isListing: boolean;
  /** Called with an image's current metadata before it is added to the table. */
  readonly onShown: (entry: ListedEntry) => void;
  /** Called when a host mentions an image that Glance hides from this seeder. */
  readonly onHidden: (ref: ImageRef) => void;
  readonly clock: Clock;
}

export type Verdict = Omit<SignAnswer, 'workedBytes'> & { readonly obstacle?: SeederObstacle | undefined };
export type Sender = Abortable & { readonly peer: PeerId };

/** How long Glance's response for an image is cached for all hosts. */
const RESPONSE_TTL_MS = 5000;
const MAX_RESPONSES = 4096;
/** Maximum concurrent Glance lookups. Each host can have at most one in progress. */
const MAX_LOOKUPS = 4;
/** Delay before the single retry of a failed lookup. */
const RETRY_MS = 500;

export const NOT_IN_GLANCE: Verdict = {
  state: 'gone',
  reason: 'the seeder found no image with this ID, size and hash in Glance',
};

/**
 * The returned function resolves to a verdict for the host, or to undefined if the watch table can now provide one.
 * `signal` cancels the requests to Glance.
 */
export function createImageLookup(
  deps: ShowDeps,
  { signal }: Abortable,
): (request: SignRequest, from: Sender) => Promise<Verdict | undefined> {
  const { clock } = deps;
  const responses = createExpiringMap<string, Promise<Verdict | undefined>>(clock, {
    keepMs: RESPONSE_TTL_MS,
    maxWeight: MAX_RESPONSES,
  });
  signal.addEventListener('abort', responses.clear);
  /**
   * Lookups in progress. A lookup can outlast both the host's call and the response cache's TTL, in which case the next
   * call receives its result.
   */
  const running = new Map<string, Promise<Verdict | undefined>>();
  const ofHost = createKeyedSemaphore(1);
  const ofAll = createSemaphore(MAX_LOOKUPS);

  return async (request, from) => {
    const { kind, key, isPrefetch } = request;
    // Some requests restore a purged image and others do not, so they cannot share a lookup.
    const variant = isPurged(deps.table.find(key.ref)) ? ` ${isPrefetch}` : '';
    const name = `${kind} ${imageLocator(key)}${variant}`;
    const find = () => running.get(name) ?? responses.get(name);
    const begin = (): Promise<Verdict | undefined> => {
      const asking = ofAll.run(() => showImage(deps, request, { signal }));
      running.set(name, asking);
      return asking.finally(() => {
        running.delete(name);
        if (!signal.aborted) void responses.set(name, asking);
      });
    };
    return await unlessAborted(find() ?? ofHost(from.peer, () => find() ?? begin(), from), from);
  };
}

function isAccountError(code = ''): boolean {
  return ['ORIGIN_UNAUTHORIZED', 'ORIGIN_FORBIDDEN', 'ORIGIN_BAD_CREDENTIALS'].includes(code);
}

/** Never rejects. */
async function showImage(deps: ShowDeps, request: SignRequest, { signal }: Abortable): Promise<Verdict | undefined> {
  try {
    return await showOnce(deps, request, { signal }).catch(async (error: unknown) => {
      if (!isCodedError(error) || !error.canRetry) throw error;
      // Retry once, so that a single failed request does not make every host fall back to Glance.
      await deps.clock.sleep(RETRY_MS, { signal });
      return await showOnce(deps, request, { signal });
    });
  } catch (error) {
    const obstacle = isAccountError(errorCode(error)) ? 'account' : 'origin';
    return { state: 'refused', reason: `the seeder cannot query Glance: ${messageOf(error)}`, obstacle };
  }
}

async function showOnce(deps: ShowDeps, request: SignRequest, { signal }: Abortable): Promise<Verdict | undefined> {
  const { kind, key } = request;
  const { glance, table, seedService, clock } = deps;
  const listing = await findListing(deps, key.ref, { signal });
  if (listing) {
    const entry = entryOf(listing);
    const seen = table.find(key.ref);
    if (seen && isOutdated(entry.listed, seen)) return isOfImage(key)(seen) ? undefined : NOT_IN_GLANCE;
    if (kind === 'offer' && !entry.listed.hash && ['queued', 'saving', 'active'].includes(entry.listed.status))
      return { state: 'refused', reason: 'Glance does not report a hash for the image yet', obstacle: 'origin' };
    if (!isOfImage(key)(entry.listed)) return NOT_IN_GLANCE;
    await showBase(deps, listing.metadata.baseImage, { signal });
    deps.onShown(entry);
    const withdrawn = table.show(entry.listed, {
      wallMs: clock.wallMs(),
      isRequested: !['follow', 'deleted', 'replica'].includes(kind),
      mayRestore: (purge: Purge) => mayRestore(request, entry.listed, purge),
    });
    if (withdrawn) await seedService.withdraw(withdrawn);
    return undefined;
  }
  const presence = await glance.presenceOf(key.ref, { signal });
  if (presence.kind === 'present')
    throw new CodedError('ORIGIN_UNAVAILABLE', 'Glance returned 404 for an image that exists', { canRetry: true });
  if (presence.kind === 'hidden') {
    deps.onHidden(key.ref);
    return { state: 'refused', reason: "Glance hides this image from the seeder's account", obstacle: 'account' };
  }
  const known = table.find(key.ref);
  const isKnown = known !== undefined && isOfImage(key)(known);
  if (kind === 'deleted' && (isKnown || (await seedService.hasSigned(key)))) {
    await seedService.drop(key);
    table.dropped(key.ref);
  }
  return NOT_IN_GLANCE;
}

/** Resolves to undefined if the image is deleted or not visible in Glance. */
async function findListing(
  { glance }: ShowDeps,
  ref: ImageRef,
  options: Abortable,
): Promise<GlanceListing | undefined> {
  const listing = await glance.showMetadata(ref, options).catch((error: unknown) => {
    if (errorCode(error) !== 'ORIGIN_NOT_FOUND' && errorCode(error) !== 'ORIGIN_GONE') throw error;
  });
  return listing && !['deleted', 'pending_delete'].includes(listing.metadata.status) ? listing : undefined;
}

/**
 * Adds a snapshot's base image to the table if no listing has included it yet, so that it is chunked before the
 * snapshot.
 */
async function showBase(deps: ShowDeps, base: ImageRef | undefined, options: Abortable): Promise<void> {
  const { table, clock } = deps;
  if (base === undefined || !deps.isListing || table.find(base)) return;
  const listing = await findListing(deps, base, options).catch(() => undefined); // the base image is optional
  if (!listing) return;
  const entry = entryOf(listing);
  deps.onShown(entry);
  table.show(entry.listed, { wallMs: clock.wallMs(), isRequested: false });
}
