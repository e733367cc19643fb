/**
 * Handles requests from hosts that are waiting for an image, offering one, or reporting a deletion. A request is
 * untrusted and only selects the image that the seeder looks up in Glance. A host that sends an incorrect size or hash
 * receives the same response as for an unknown ID. There are two exceptions, which are refused for any key: an image
 * that Glance hides from the seeder, and an offer for an image that has no hash.
 */
import { asImage, isGlanceId, isOfImage } from '@quarry/content';
import type { ImageRef, OriginImage, PeerId } from '@quarry/content';
import type { SignAnswer, SignRequest } from '@quarry/download';
import { createExpiringMap, type Abortable } from '@quarry/runtime';
import { followsBase } from '../fair-share.ts';
import { AWAITED_ATTEMPTS, hasWastedImageSize } from '../image-stage.ts';
import type { Signing } from '../signing/signing-port.ts';
import type { RawImageBuilder, RawImageObstacle } from '../raw-images/raw-image-port.ts';
import { isPrivate, type WatchedImage } from '../watch-state.ts';
import { createReplicaRequests } from './replica-requests.ts';
import { describeWait } from './describe-wait.ts';
import type { AttemptDeps } from './seed-attempt.ts';
import type { SeedQueue } from './seed-queue.ts';
import type { Need } from './served-images.ts';
import { createImageLookup, NOT_IN_GLANCE, type Sender, type ShowDeps, type Verdict } from './show-image.ts';

export interface SignRequestsDeps extends ShowDeps, Pick<AttemptDeps, 'onHandled'> {
  readonly queue: SeedQueue;
  readonly listed: ReadonlyMap<ImageRef, OriginImage>;
  readonly signing: Pick<Signing, 'workedBytes' | 'running' | 'lastStoreBytes'>;
  readonly rawImageBuilder?:
    | Pick<RawImageBuilder, 'isBuilding' | 'needsHosts' | 'attempted' | 'findObstacle'>
    | undefined;
}

export type SignRequestHandler = (request: SignRequest, from: Sender) => Promise<SignAnswer>;

const WORKING: Verdict = { state: 'working', reason: '' };
const RAW_IMAGES_OFF: RawImageObstacle = { obstacle: 'no-raw-images', reason: 'seeder.rawImages is off' };
/**
 * The seeder is waiting for an offer, a raw image or another seeder, none of which shows up as progress in
 * `workedBytes`.
 */
const QUEUED: Verdict = { ...WORKING, isQueued: true };

const NEEDS: Readonly<Record<Exclude<SignRequest['kind'], 'replica'>, Need>> = {
  follow: 'record',
  deleted: 'record',
  leave: 'record',
  adopt: 'descriptors',
  await: 'rawImage',
  offer: 'rawImage',
  refill: 'chunks',
};
/**
 * A signed private image is reread from the Glance store at most once in this period, no matter how often hosts request
 * a refill.
 */
const REFILLS = { keepMs: 600_000, maxWeight: 65_536 };

/** `signal` cancels the requests to Glance. */
export function createSignRequests(deps: SignRequestsDeps, { signal }: Abortable): SignRequestHandler {
  const { table, queue, seedService, listed, clock } = deps;
  const ask = createImageLookup(deps, { signal });
  const handleReplicaRequest = createReplicaRequests(deps, { signal });
  const refilled = createExpiringMap<ImageRef, true>(clock, REFILLS);
  signal.addEventListener('abort', refilled.clear);

  const checkSeeded = async (kind: keyof typeof NEEDS, ref: ImageRef): Promise<void> => {
    const need = kind === 'refill' && refilled.get(ref) ? 'record' : NEEDS[kind];
    if (await seedService.keep(ref, listed.get(ref), need)) return;
    if (need === 'chunks') refilled.set(ref, true);
    table.lost(ref, clock.wallMs());
  };

  const decide = async (request: SignRequest, from: Sender): Promise<Verdict> => {
    const { kind, key } = request;
    const { ref } = key;
    if (!isGlanceId(ref)) return NOT_IN_GLANCE;
    const before = table.find(ref);
    // Refuse an offer that was already tried, because the host would otherwise keep resending it every few seconds.
    if (kind === 'offer' && before?.stage === 'skipped' && queue.offers.wasTried(ref, from.peer))
      return { state: 'refused', reason: `the seeder could not use this offer, and ${before.reason}` };
    const wasQueued = before?.stage === 'queued' && isOfImage(key)(before) && kind !== 'deleted';
    const refusal = wasQueued ? undefined : await ask(request, from);
    if (refusal) return refusal;
    if (request.wasReadInBackground) table.readInBackground(ref, key.imageBytes);
    if (kind === 'replica') return await handleReplicaRequest(key);
    if (table.find(ref)?.stage === 'seeded') await checkSeeded(kind, ref);
    if (['await', 'refill', 'offer', 'adopt'].includes(kind)) table.retryForHost(ref, clock.wallMs());

    const known = table.find(ref);
    // Do not respond with `gone` based on the table alone, because the host would delete its chunks. Glance is queried
    // again in a few seconds.
    if (!known || !isOfImage(key)(known)) return WORKING;
    if (known.stage === 'seeded') return awaitsRawImage(deps, request) ? QUEUED : signedVerdict(deps, request);
    const hasChanged = noteRequest(deps, request, known, from.peer);
    const image = table.queued.get(ref);
    if (!image && hasWastedImageSize(known)) return { state: 'refused', reason: known.reason, obstacle: 'read-failed' };
    if (!image) return { state: 'refused', reason: known.reason, obstacle: listed.has(ref) ? undefined : 'image' };
    if (hasChanged || !wasQueued) queue.start();
    return queuedVerdict(deps, image, from.peer);
  };

  return async (request, from) => {
    const verdict = await decide(request, from);
    const { signing } = deps;
    // An image that is waiting for a limit also blocks the images queued behind it.
    const isQueued = verdict.isQueued === true || signing.running.values().some((progress) => progress.isQueued);
    return {
      ...verdict,
      workedBytes: signing.workedBytes(),
      ...(verdict.state === 'working' && isQueued && { isQueued }),
    };
  };
}

/**
 * Whether to delay the `signed` response for the raw image. A host retains the chunks of its offer only until the offer
 * is signed, and building the raw image may still need the qcow2 tables in those chunks.
 */
function awaitsRawImage({ rawImageBuilder }: SignRequestsDeps, { kind, key }: SignRequest): boolean {
  if (kind === 'offer') return rawImageBuilder?.needsHosts(key.ref) === true;
  return kind === 'follow' && rawImageBuilder?.isBuilding(key.ref) === true;
}

function signedVerdict({ signing, rawImageBuilder }: SignRequestsDeps, { kind, key: { ref } }: SignRequest): Verdict {
  const signed: Verdict = { state: 'signed', reason: '', storeBytes: signing.lastStoreBytes.get(ref) };
  if (kind !== 'follow') return signed;
  return { ...signed, ...(rawImageBuilder ? rawImageBuilder.findObstacle(ref) : RAW_IMAGES_OFF) };
}

/** Returns whether the queue may have changed. */
function noteRequest(deps: SignRequestsDeps, request: SignRequest, image: WatchedImage, peer: PeerId): boolean {
  const { table, onHandled } = deps;
  const { offers, waiters } = deps.queue;
  const { kind, key, offer } = request;
  const { ref } = key;
  if (kind === 'await' || kind === 'refill') {
    const isNew = table.request(ref, 'await');
    const wait = { needsChunks: kind === 'refill' && isPrivate(image), isPrefetch: request.isPrefetch === true };
    if (table.queued.has(ref)) waiters.poll(ref, peer, wait);
    return isNew;
  }
  if (image.stage !== 'queued') return false;
  if (kind === 'offer' && offer && asImage(offer).ref === ref)
    return offers.add({ peer, record: offer }) && table.request(ref, 'offer');
  if (kind === 'adopt') return isPrivate(image) && image.attempts === 0 && table.request(ref, 'offer');
  if (kind !== 'leave' || ['never', 'replica', 'ended'].includes(waiters.find(ref))) return false;
  waiters.leave(ref, peer);
  if (waiters.find(ref) !== 'ended') return false;
  table.left(ref);
  // Tell the other seeders to skip the image only if it is private. Other hosts still need a public image.
  if (isPrivate(image)) onHandled(key);
  return true;
}

function queuedVerdict({ table, queue, signing, clock }: SignRequestsDeps, image: WatchedImage, peer: PeerId): Verdict {
  const { ref, attempts, awaitsStore, reason } = image;
  const isReading = queue.isReading(ref);
  if (!isReading && attempts >= AWAITED_ATTEMPTS && !awaitsStore) {
    queue.waiters.leave(ref, peer);
    return { state: 'refused', reason, obstacle: image.isForbidden ? 'forbidden' : undefined };
  }
  const base = image.baseImage && table.queued.get(image.baseImage);
  const awaitsOtherSeeder = followsBase(image, base) && signing.running.size === 0;
  if (!isReading && (awaitsOtherSeeder || queue.offers.isExpected(image))) return QUEUED;
  return { ...WORKING, ...describeWait(image, { queued: table.queued, running: signing.running, nowMs: clock.now() }) };
}
