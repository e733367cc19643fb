/** Asks Glance about an image that a host has named, and puts its record into the watch table. */
import { imageLocator, isOfImage } from '@quarry/content';
import type { ImageRef, PeerId, SeederObstacle } from '@quarry/content';
import type { SignAnswer, SignRequest } from '@quarry/download';
import type { GlanceListing, GlanceOrigin } from '@quarry/origin';
import { createExpiringMap, createKeyedSemaphore, createSemaphore, errorCode } from '@quarry/runtime';
import { CodedError, isCodedError, messageOf, unlessAborted } from '@quarry/runtime';
import type { Abortable, Clock } from '@quarry/runtime';
import { isOutdated } from '../image-stage.ts';
import type { WatchTable } from '../watch-table.ts';
import { entryOf, type ListedEntry } from './image-lister.ts';
import type { SeedService } from './seed-service.ts';

export interface ShowDeps {
  readonly glance: Pick<GlanceOrigin, 'showMetadata' | 'presenceOf'>;
  readonly table: WatchTable;
  readonly seedService: SeedService;
  /** Whether the seeder lists Glance regularly. */
  readonly isListing: boolean;
  /** Called with the current record of an image, before the table gets it. */
  readonly onShown: (entry: ListedEntry) => void;
  /** Called when Glance hides an image from this seeder that a host has named. */
  readonly onHidden: (ref: ImageRef) => void;
  readonly clock: Clock;
}

export type Verdict = Omit<SignAnswer, 'workedBytes'> & { readonly obstacle?: SeederObstacle | undefined };
export type Sender = Abortable & { readonly peer: PeerId };

/** Time for which Glance's answer about an image serves all hosts. */
const ANSWER_MS = 5000;
const MAX_ANSWERS = 4096;
/** Maximum number of questions to Glance at once. Each host has one of them at most. */
const MAX_QUESTIONS = 4;
/** Pause before the second and last try of a question. */
const RETRY_MS = 500;

export const NOT_IN_GLANCE: Verdict = { state: 'gone', reason: 'its Glance has no image with this id, size and hash' };

/** The result resolves to the answer if the table cannot give one. `signal` ends the questions to Glance. */
export function createImageQuestions(
  deps: ShowDeps,
  { signal }: Abortable,
): (request: SignRequest, from: Sender) => Promise<Verdict | undefined> {
  const { clock } = deps;
  const answers = createExpiringMap<string, Promise<Verdict | undefined>>(clock, {
    keepMs: ANSWER_MS,
    maxWeight: MAX_ANSWERS,
  });
  signal.addEventListener('abort', answers.clear);
  /** A question can outlast the call of its host, and the time of an answer. The next call gets its result. */
  const running = new Map<string, Promise<Verdict | undefined>>();
  const ofHost = createKeyedSemaphore(1);
  const ofAll = createSemaphore(MAX_QUESTIONS);

  return async (request, from) => {
    const name = `${request.kind} ${imageLocator(request.key)}`;
    const find = () => running.get(name) ?? answers.get(name);
    const begin = (): Promise<Verdict | undefined> => {
      const asking = ofAll.run(() => showImage(deps, request, { signal }));
      running.set(name, asking);
      return asking.finally(() => {
        running.delete(name);
        if (!signal.aborted) void answers.set(name, asking);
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
      // One failed request must not send all hosts to Glance.
      await deps.clock.sleep(RETRY_MS, { signal });
      return await showOnce(deps, request, { signal });
    });
  } catch (error) {
    const obstacle = isAccountError(errorCode(error)) ? 'account' : 'origin';
    return { state: 'refused', reason: `it cannot ask Glance: ${messageOf(error)}`, obstacle };
  }
}

async function showOnce(
  deps: ShowDeps,
  { kind, key }: SignRequest,
  { signal }: Abortable,
): Promise<Verdict | undefined> {
  const { glance, table, seedService, clock } = deps;
  const listing = await findRecord(deps, key.ref, { signal });
  if (listing) {
    const entry = entryOf(listing);
    const seen = table.find(key.ref);
    if (seen && isOutdated(entry.listed, seen)) return isOfImage(key)(seen) ? undefined : NOT_IN_GLANCE;
    if (kind === 'offer' && !entry.listed.hash && ['queued', 'saving', 'active'].includes(entry.listed.status))
      return { state: 'refused', reason: 'Glance shows no hash of the image yet', obstacle: 'origin' };
    if (!isOfImage(key)(entry.listed)) return NOT_IN_GLANCE;
    await showBase(deps, listing.record.baseImage, { signal });
    deps.onShown(entry);
    table.show(entry.listed, { wallMs: clock.wallMs(), isRequested: !['follow', 'deleted', 'replica'].includes(kind) });
    return undefined;
  }
  const presence = await glance.presenceOf(key.ref, { signal });
  if (presence.kind === 'present')
    throw new CodedError('ORIGIN_UNAVAILABLE', 'it has answered 404 for an image that it has', { canRetry: true });
  if (presence.kind === 'hidden') {
    deps.onHidden(key.ref);
    return { state: 'refused', reason: 'Glance does not show this image to its account', obstacle: 'account' };
  }
  const known = table.find(key.ref);
  const isKnown = known !== undefined && isOfImage(key)(known);
  if (kind === 'deleted' && (isKnown || (await seedService.hasSigned(key)))) {
    await seedService.drop(key);
    table.dropped(key.ref);
  }
  return NOT_IN_GLANCE;
}

/** Undefined if Glance does not show the image. */
async function findRecord({ glance }: ShowDeps, ref: ImageRef, options: Abortable): Promise<GlanceListing | undefined> {
  const listing = await glance.showMetadata(ref, options).catch((error: unknown) => {
    if (errorCode(error) !== 'ORIGIN_NOT_FOUND' && errorCode(error) !== 'ORIGIN_GONE') throw error;
  });
  return listing && !['deleted', 'pending_delete'].includes(listing.record.status) ? listing : undefined;
}

/** A snapshot is cut after its base image, also if no list has had that yet. */
async function showBase(deps: ShowDeps, base: ImageRef | undefined, options: Abortable): Promise<void> {
  const { table, clock } = deps;
  if (base === undefined || !deps.isListing || table.find(base)) return;
  const listing = await findRecord(deps, base, options).catch(() => undefined); // the snapshot does not need it
  if (!listing) return;
  const entry = entryOf(listing);
  deps.onShown(entry);
  table.show(entry.listed, { wallMs: clock.wallMs(), isRequested: false });
}
