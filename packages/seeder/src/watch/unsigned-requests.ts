/** Responds to a host's request for an image that exists in Glance, but that this seeder has not signed. */
import { asImage } from '@quarry/content';
import type { ImageRef, OriginImage, PeerId } from '@quarry/content';
import type { SignRequest } from '@quarry/download';
import { shareOwnerOf } from '../fair-share.ts';
import { AWAITED_ATTEMPTS, hasWastedImageSize, isPostponed } from '../image-stage.ts';
import { decideByRequest, decideMiss } from '../misses/decide-miss.ts';
import { isConvertible } from '../raw-images/inspect-image.ts';
import { isPrivate, type WatchedImage } from '../watch-state.ts';
import type { WatchTable } from '../watch-table.ts';
import { describeWait } from './describe-wait.ts';
import { gatherMissFacts, missRequestOf, type MissFactsDeps } from './gather-miss-facts.ts';
import type { AttemptDeps } from './seed-attempt.ts';
import type { SeedQueue } from './seed-queue.ts';
import type { Verdict } from './show-image.ts';

export interface UnsignedDeps extends MissFactsDeps, Pick<AttemptDeps, 'onHandled'> {
  readonly table: WatchTable;
  readonly queue: SeedQueue;
  readonly listed: ReadonlyMap<ImageRef, OriginImage>;
}

export interface UnsignedRequest extends SignRequest {
  readonly image: WatchedImage;
  readonly peer: PeerId;
}

const DEFERRED: Verdict = { state: 'working', reason: '' };
export const NOT_CACHED: Verdict = {
  state: 'refused',
  reason: 'the image is not cached, and waiting for a seeder would gain nothing',
  obstacle: 'not-cached',
};
const OVERLOADED: Verdict = {
  state: 'refused',
  reason: 'too much data is queued ahead of the image, so Glance is faster',
  obstacle: 'busy',
};

export function answerUnsigned(deps: UnsignedDeps, request: UnsignedRequest): Verdict {
  const { kind, image, peer } = request;
  const isMiss = (kind === 'await' || kind === 'refill') && (image.stage === 'queued' || isPostponed(image));
  const decision = isMiss
    ? (decideByRequest(missRequestOf(request)) ?? decideMiss(gatherMissFacts(deps, request, image, peer)))
    : 'wait';
  if (decision === 'defer') return DEFERRED;
  if (decision === 'wait') {
    noteRequest(deps, request);
    return describeImage(deps, deps.table.find(image.ref) ?? image, peer);
  }
  deps.history.noteDirect(image.ref, peer);
  noteLeave(deps, request);
  if (decision === 'stream-and-seed') deps.queue.readInBackground(image.ref);
  return decision === 'overloaded' ? OVERLOADED : NOT_CACHED;
}

function noteRequest(deps: UnsignedDeps, request: UnsignedRequest): void {
  const { table, queue } = deps;
  const { kind, offer, image, peer } = request;
  const { ref } = image;
  switch (kind) {
    case 'await':
    case 'refill':
      return noteWait(deps, request);
    case 'leave':
      return noteLeave(deps, request);
    case 'offer': {
      const isUsable = image.stage === 'queued' && offer !== undefined && asImage(offer).ref === ref;
      if (isUsable && queue.offers.add({ peer, record: offer }) && table.request(ref, 'offer')) queue.start();
      return;
    }
    case 'adopt':
      if (isPrivate(image) && image.attempts === 0 && table.request(ref, 'offer')) queue.start();
      return;
    case 'base':
      if (isPrivate(image) && canBeBorrowedFrom(deps, image)) queue.readInBackground(ref);
      return;
    default:
      return;
  }
}

function noteWait({ table, queue }: UnsignedDeps, { kind, isPrefetch = false, image, peer }: UnsignedRequest): void {
  // Any replica's pin can report that it lacks a community image, so tenants could otherwise cause unlimited reads.
  const isCommunity = !isPrivate(image) && shareOwnerOf(image) !== undefined;
  if (kind === 'refill' && isPrefetch && isCommunity) return queue.readInBackground(image.ref);
  const isNew = table.request(image.ref, 'await');
  const needsChunks = kind === 'refill' && isPrivate(image);
  if (table.queued.has(image.ref)) queue.waiters.poll(image.ref, peer, { needsChunks, isPrefetch });
  if (isNew) queue.start();
}

/** The host reads the image from Glance. Unless another host is waiting, no seeder needs to read a private image. */
function noteLeave({ table, queue, onHandled }: UnsignedDeps, { key, image, peer }: UnsignedRequest): void {
  if (!queue.waiters.leave(image.ref, peer)) return;
  table.left(image.ref);
  if (isPrivate(image) && image.isTaken) onHandled(key);
  queue.start();
}

/** Snapshots share chunks with a base image's raw image, or with a file that stores the disk's blocks unchanged. */
function canBeBorrowedFrom({ buildsRawImages }: UnsignedDeps, { format = 'raw' }: WatchedImage): boolean {
  return buildsRawImages ? isConvertible(format) : ['raw', 'qcow2'].includes(format);
}

/** Reports the seeder's progress, or why it will not sign the image. */
function describeImage(deps: UnsignedDeps, image: WatchedImage, peer: PeerId): Verdict {
  const { queue, listed } = deps;
  const { ref, stage, attempts, awaitsStore, reason } = image;
  if (image.isTooLarge) return { state: 'refused', reason, obstacle: 'too-large' };
  if (stage !== 'queued' && hasWastedImageSize(image)) return { state: 'refused', reason, obstacle: 'read-failed' };
  if (stage !== 'queued') return { state: 'refused', reason, obstacle: listed.has(ref) ? undefined : 'image' };
  if (queue.isReading(ref) || attempts < AWAITED_ATTEMPTS || awaitsStore)
    return { state: 'working', reason: '', ...describeWait(deps, image) };
  queue.waiters.leave(ref, peer);
  return { state: 'refused', reason, obstacle: image.isForbidden ? 'forbidden' : undefined };
}
