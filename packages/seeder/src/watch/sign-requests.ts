/**
 * Handles requests from hosts that are waiting for an image, offering one, or reporting a deletion. A request is
 * untrusted and only selects the image that the seeder looks up in Glance. A host that sends an incorrect size or hash
 * receives the same response as for an unknown ID. There are two exceptions, which are refused for any key: an image
 * that Glance hides from the seeder, and an offer for an image that has no hash.
 */
import { isGlanceId, isOfImage, type ImageKey, type ImageRef } from '@quarry/content';
import type { SignAnswer, SignRequest } from '@quarry/download';
import { createExpiringMap, type Abortable } from '@quarry/runtime';
import { decideByRequest } from '../misses/decide-miss.ts';
import { createMissHistory } from '../misses/miss-history.ts';
import { isPurged, PURGED } from '../purged-images.ts';
import type { RawImageBuilder, RawImageObstacle } from '../raw-images/raw-image-port.ts';
import type { Signing } from '../signing/signing-port.ts';
import type { BackgroundReadDeps } from './background-read.ts';
import { missRequestOf } from './gather-miss-facts.ts';
import { createReplicaRequests } from './replica-requests.ts';
import type { Need } from './served-images.ts';
import { createImageLookup, NOT_IN_GLANCE, type Sender, type ShowDeps, type Verdict } from './show-image.ts';
import { answerUnsigned, NOT_CACHED, type UnsignedDeps } from './unsigned-requests.ts';

export interface SignRequestsDeps
  extends ShowDeps,
    Pick<BackgroundReadDeps, 'allowanceFile'>,
    Pick<UnsignedDeps, 'queue' | 'listed' | 'originLimit' | 'onHandled'> {
  readonly signing: Pick<Signing, 'workedBytes' | 'running' | 'lastStoreBytes'>;
  readonly rawImageBuilder?:
    | Pick<RawImageBuilder, 'isBuilding' | 'needsHosts' | 'attempted' | 'findObstacle'>
    | undefined;
}

export type SignRequestHandler = (request: SignRequest, from: Sender) => Promise<SignAnswer>;

const WORKING: Verdict = { state: 'working', reason: '' };
/** The seeder is building the raw image, which does not show up as progress in `workedBytes`. */
const BUILDING: Verdict = { ...WORKING, isQueued: true };
const RAW_IMAGES_OFF: RawImageObstacle = { obstacle: 'no-raw-images', reason: 'seeder.rawImages is off' };

/** What the seeder must still have of an image in order to respond that it is signed. */
const NEEDS: Readonly<Record<Exclude<SignRequest['kind'], 'replica'>, Need>> = {
  follow: 'record',
  deleted: 'record',
  leave: 'record',
  adopt: 'descriptors',
  await: 'rawImage',
  offer: 'rawImage',
  base: 'rawImage',
  refill: 'chunks',
};
/**
 * A signed private image is reread from the Glance store at most once in this period, no matter how often hosts request
 * a refill.
 */
const REFILLS = { keepMs: 600_000, maxWeight: 65_536 };

/** `signal` cancels the requests to Glance. */
export function createSignRequests(deps: SignRequestsDeps, { signal }: Abortable): SignRequestHandler {
  const { table, queue, seedService, signing, listed, clock } = deps;
  const isUnsigned = (ref: ImageRef): boolean => (table.find(ref)?.stage ?? 'seeded') !== 'seeded';
  const history = createMissHistory({ clock, isUnsigned }, { signal });
  const unsignedDeps = { ...deps, history, buildsRawImages: deps.rawImageBuilder !== undefined };
  const lookUp = createImageLookup(deps, { signal });
  const answerReplica = createReplicaRequests({ ...deps, history }, { signal });
  const refilled = createExpiringMap<ImageRef, true>(clock, REFILLS);
  signal.addEventListener('abort', refilled.clear);

  const requeueIfLost = async (kind: keyof typeof NEEDS, ref: ImageRef): Promise<void> => {
    const need = kind === 'refill' && refilled.get(ref) ? 'record' : NEEDS[kind];
    if (await seedService.keep(ref, listed.get(ref), need)) return;
    if (need === 'chunks') refilled.set(ref, true);
    table.lost(ref, clock.wallMs());
  };

  const noteReadElsewhere = async (key: ImageKey): Promise<void> => {
    if (table.allowances.findSpent(key, clock.wallMs()).includes('private')) return;
    table.allowances.spend(key, 'private', clock.wallMs());
    await deps.allowanceFile.save();
  };

  const decide = async (request: SignRequest, from: Sender): Promise<Verdict> => {
    const { kind, key } = request;
    const { ref } = key;
    if (!isGlanceId(ref)) return NOT_IN_GLANCE;
    if (request.asksForAllowances)
      return { ...WORKING, spentAllowances: table.allowances.findSpent(key, clock.wallMs()) };
    if (decideByRequest(missRequestOf(request)) === 'stream') return NOT_CACHED;
    const before = table.find(ref);
    // Refuse an offer that was already tried, because the host would otherwise keep resending it every few seconds.
    if (kind === 'offer' && before?.stage === 'skipped' && queue.offers.wasTried(ref, from.peer))
      return { state: 'refused', reason: `the seeder could not use this offer, and ${before.reason}` };

    // 1. Look up the image in Glance, unless it is already queued.
    const wasQueued = before?.stage === 'queued' && isOfImage(key)(before) && kind !== 'deleted';
    const refusal = wasQueued ? undefined : await lookUp(request, from);
    if (refusal) return refusal;
    if (isPurged(table.find(ref))) return purgedVerdict(request);
    if (request.wasReadInBackground) await noteReadElsewhere(key);
    if (kind === 'replica') return await answerReplica(key);

    // 2. Requeue the image if the seeder has lost what this request needs, or is due to retry a failed read.
    if (table.find(ref)?.stage === 'seeded') await requeueIfLost(kind, ref);
    if (['await', 'refill', 'offer', 'adopt'].includes(kind)) table.retryForHost(ref, clock.wallMs());

    // 3. Respond. Never respond with `gone` based on the table alone, because the host would delete its chunks. Glance
    //    is queried again in a few seconds.
    const image = table.find(ref);
    if (!image || !isOfImage(key)(image)) return WORKING;
    if (image.stage === 'seeded') return signedVerdict(deps, request);
    const verdict = answerUnsigned(unsignedDeps, { ...request, image, peer: from.peer });
    if (!wasQueued) queue.start();
    return verdict;
  };

  return async (request, from) => {
    const verdict = await decide(request, from);
    // An image that is waiting for a limit also blocks the images queued behind it.
    const isQueued = verdict.isQueued === true || signing.running.values().some((progress) => progress.isQueued);
    return {
      ...verdict,
      workedBytes: signing.workedBytes(),
      ...(verdict.state === 'working' && isQueued && { isQueued }),
    };
  };
}

/** `gone` makes a host delete the image that it offers, and `not-cached` sends a download to Glance without a warning. */
function purgedVerdict({ offer }: SignRequest): Verdict {
  const { reason } = PURGED;
  return offer ? { state: 'gone', reason } : { state: 'refused', reason, obstacle: 'not-cached' };
}

function signedVerdict({ signing, rawImageBuilder }: SignRequestsDeps, { kind, key: { ref } }: SignRequest): Verdict {
  // A host retains the chunks of its offer only until the offer is signed, and building the raw image may still need
  // the qcow2 tables in those chunks.
  if (kind === 'offer' && rawImageBuilder?.needsHosts(ref)) return BUILDING;
  const signed: Verdict = { state: 'signed', reason: '', storeBytes: signing.lastStoreBytes.get(ref) };
  if (kind !== 'follow') return signed;
  if (rawImageBuilder?.isBuilding(ref)) return BUILDING;
  return { ...signed, ...(rawImageBuilder ? rawImageBuilder.findObstacle(ref) : RAW_IMAGES_OFF) };
}
