/**
 * Answers the hosts that wait for an image, offer one, or have seen one deleted. A request only chooses the image about
 * which the seeder asks Glance. With a wrong size or hash, a host gets the same answer as for an unknown id, except
 * that an image which Glance hides from the seeder is refused for any key.
 */
import { imageLocator, isGlanceId, isOfImage } from '@quarry/content';
import type { ImageKey, ImageRef, PeerId } from '@quarry/content';
import type { SeederCalls, SignAnswer, SignRequest } from '@quarry/download';
import type { GlanceOrigin } from '@quarry/origin';
import { createExpiringMap, createKeyedSemaphore, createSemaphore, errorCode } from '@quarry/runtime';
import { isCodedError, messageOf, unlessAborted } from '@quarry/runtime';
import type { Abortable, Clock } from '@quarry/runtime';
import { AWAITED_ATTEMPTS } from '../image-stage.ts';
import type { Signing } from '../signing/signing-port.ts';
import type { ViewMaker } from '../views/view-maker.ts';
import type { WatchTable } from '../watch-table.ts';
import { entryOf, type ListedEntry } from './image-lister.ts';
import type { SeedQueue } from './seed-queue.ts';
import type { SeedService } from './seed-service.ts';

export interface SignRequestsDeps {
  readonly glance: Pick<GlanceOrigin, 'showRecord' | 'presenceOf'>;
  readonly table: WatchTable;
  readonly queue: SeedQueue;
  readonly seedService: SeedService;
  readonly signing: Pick<Signing, 'workedBytes'>;
  readonly viewMaker?: Pick<ViewMaker, 'isMaking'> | undefined;
  /** Called with the current record of an image, before the table gets it. */
  readonly onShown: (entry: ListedEntry) => void;
  /** Called when Glance hides an image from this seeder that a host has named. */
  readonly onHidden: (ref: ImageRef) => void;
  readonly clock: Clock;
}

export type AnswerRequest = (request: SignRequest, from: Abortable & { readonly peer: PeerId }) => Promise<SignAnswer>;

type Verdict = Omit<SignAnswer, 'workedBytes'>;

/** Time for which Glance's answer about an image serves all hosts. */
const ANSWER_MS = 5000;
const MAX_ANSWERS = 4096;
/** Maximum number of questions to Glance at once. Each host has one of them at most. */
const MAX_QUESTIONS = 4;
/** Pause before the second and last try of a question. */
const RETRY_MS = 500;

const WORKING: Verdict = { state: 'working', reason: '' };
const SIGNED: Verdict = { state: 'signed', reason: '' };
const GONE: Verdict = { state: 'gone', reason: 'its Glance has no image with this id, size and hash' };

/** `signal` ends the questions to Glance. */
export function createSignRequests(deps: SignRequestsDeps, { signal }: Abortable): AnswerRequest {
  const { table, queue, seedService, clock } = deps;
  const answers = createExpiringMap<string, Promise<Verdict | undefined>>(clock, {
    keepMs: ANSWER_MS,
    maxWeight: MAX_ANSWERS,
  });
  signal.addEventListener('abort', answers.clear);
  const ofHost = createKeyedSemaphore(1);
  const ofAll = createSemaphore(MAX_QUESTIONS);

  const ask = async (request: SignRequest, from: Parameters<AnswerRequest>[1]): Promise<Verdict | undefined> => {
    const name = `${request.kind} ${imageLocator(request.key)}`;
    const begin = () =>
      answers.get(name) ??
      answers.set(
        name,
        ofAll.run(() => showImage(deps, request, { signal })),
      );
    return await unlessAborted(answers.get(name) ?? ofHost(from.peer, begin, from), from);
  };

  const decide = async (request: SignRequest, from: Parameters<AnswerRequest>[1]): Promise<Verdict> => {
    const { kind, key, offer } = request;
    const { ref } = key;
    if (!isGlanceId(ref)) return GONE;
    const known = table.find(ref);
    const isQueued = known?.stage === 'queued' && isOfImage(key)(known) && kind !== 'deleted';
    const refusal = isQueued ? undefined : await ask(request, from);
    if (refusal) return refusal;
    if (table.find(ref)?.stage === 'seeded' && !(await seedService.keep(ref))) table.lost(ref, clock.wallMs());

    const image = table.find(ref);
    // A host deletes its chunks after `gone`, so only Glance decides that. It is asked again after `ANSWER_MS`.
    if (!image || !isOfImage(key)(image)) return WORKING;
    if (image.stage === 'skipped') return { state: 'refused', reason: image.reason };
    if (image.stage === 'seeded') return kind === 'follow' && deps.viewMaker?.isMaking(ref) ? WORKING : SIGNED;
    const isNewOffer = kind === 'offer' && offer?.ref === ref && queue.addOffer({ peer: from.peer, record: offer });
    if (isNewOffer) table.request(ref, 'offer');
    const isNewWait = kind === 'await' && table.request(ref, 'await');
    if (isNewOffer || isNewWait || !isQueued) queue.start();
    if (isNewWait || queue.isReading(ref) || image.attempts < AWAITED_ATTEMPTS) return WORKING;
    return { state: 'refused', reason: image.reason };
  };

  return async (request, from) => ({ ...(await decide(request, from)), workedBytes: deps.signing.workedBytes() });
}

/** Puts Glance's current record into the table. Resolves to the answer if the table cannot give one. Never rejects. */
async function showImage(
  deps: SignRequestsDeps,
  request: SignRequest,
  { signal }: Abortable,
): Promise<Verdict | undefined> {
  try {
    return await showOnce(deps, request, { signal }).catch(async (error: unknown) => {
      if (!isCodedError(error) || !error.canRetry) throw error;
      // One failed request must not send all hosts to Glance.
      await deps.clock.sleep(RETRY_MS, { signal });
      return await showOnce(deps, request, { signal });
    });
  } catch (error) {
    return { state: 'refused', reason: `it cannot ask Glance: ${messageOf(error)}` };
  }
}

async function showOnce(
  deps: SignRequestsDeps,
  { kind, key }: SignRequest,
  { signal }: Abortable,
): Promise<Verdict | undefined> {
  const { glance, table, seedService, clock } = deps;
  const listing = await glance.showRecord(key.ref, { signal }).catch((error: unknown) => {
    if (errorCode(error) !== 'ORIGIN_NOT_FOUND' && errorCode(error) !== 'ORIGIN_GONE') throw error;
  });
  if (listing && !['deleted', 'pending_delete'].includes(listing.record.status)) {
    const entry = entryOf(listing);
    if (!isOfImage(key)(entry.listed)) return GONE;
    deps.onShown(entry);
    table.show(entry.listed, { wallMs: clock.wallMs(), isRequested: kind === 'await' || kind === 'offer' });
    return undefined;
  }
  if ((await glance.presenceOf(key.ref, { signal })).kind === 'hidden') {
    deps.onHidden(key.ref);
    return { state: 'refused', reason: 'Glance does not show this image to its account' };
  }
  const known = table.find(key.ref);
  const isKnown = known !== undefined && isOfImage(key)(known);
  if (kind === 'deleted' && (isKnown || (await seedService.hasSigned(key)))) {
    await seedService.drop(key);
    table.dropped(key.ref);
  }
  return GONE;
}

/** Whether a seeder that hosts ask before this one is about to sign the image. */
export async function isSignedEarlier(
  { swarm, self }: { readonly swarm: Pick<SeederCalls, 'seedersFor' | 'askSeeder'>; readonly self: PeerId },
  key: ImageKey,
  { signal }: Abortable,
): Promise<boolean> {
  for (const seeder of swarm.seedersFor(key.ref)) {
    if (seeder === self) break;
    // A member that does not answer is busy. One that has failed soon stops being a member.
    const { state } = await swarm.askSeeder(seeder, { kind: 'follow', key }, { signal }).catch(() => WORKING);
    if (state === 'working' || state === 'signed') return state === 'working';
  }
  return false;
}
