import type { SignAnswer } from '@quarry/download';
import type { Clock } from '@quarry/runtime';
import { followsBase } from '../fair-share.ts';
import type { Signing, SignProgress } from '../signing/signing-port.ts';
import type { WatchedImage } from '../watch-state.ts';
import type { WatchTable } from '../watch-table.ts';
import type { SeedQueue } from './seed-queue.ts';

export interface WaitDeps {
  readonly table: Pick<WatchTable, 'queued' | 'awaited'>;
  readonly queue: Pick<SeedQueue, 'isReading' | 'offers' | 'waiters'>;
  readonly signing: Pick<Signing, 'running' | 'workedBytes'>;
  readonly clock: Pick<Clock, 'now'>;
}

/** The seeder reports that it is waiting for the Glance store after receiving no data for this long. */
const STORE_SILENCE_MS = 2000;

/**
 * Estimates the work remaining before a queued image is signed, assuming that the images in progress share the seeder's
 * throughput equally. There is no estimate while the image waits for an offer or for another seeder.
 */
export function describeWait(
  { table: { queued, awaited }, queue, signing: { running }, clock }: WaitDeps,
  image: WatchedImage,
): Pick<SignAnswer, 'isQueued' | 'aheadBytes' | 'storeBytes' | 'awaitsStore'> {
  const awaitsOtherSeeder = followsBase(image, image.baseImage && queued.get(image.baseImage)) && running.size === 0;
  if (!queue.isReading(image.ref) && (awaitsOtherSeeder || queue.offers.isExpected(image))) return { isQueued: true };

  const nowMs = clock.now();
  const isSilent = ({ storeRequestAtMs = nowMs }: SignProgress): boolean =>
    nowMs - storeRequestAtMs >= STORE_SILENCE_MS;
  const runningBytes = (maxBytes: number): number =>
    running.values().reduce((sum, { leftBytes }) => sum + Math.min(leftBytes, maxBytes), 0);
  const own = running.get(image.ref);
  const storeBytes = own?.storeBytes ?? 0;
  const hasFailed = image.awaitsStore === true && storeBytes === 0;
  if (own) return { aheadBytes: runningBytes(own.leftBytes), storeBytes, awaitsStore: hasFailed || isSilent(own) };

  const isAhead = ({ ref, queuedAtMs }: WatchedImage): boolean =>
    ref !== image.ref && queuedAtMs <= image.queuedAtMs && !running.has(ref);
  const ahead = awaited.values().filter(isAhead);
  const queuedBytes = ahead.reduce((sum, { imageBytes }) => sum + imageBytes, image.imageBytes);
  const awaitsStore = hasFailed || (running.size > 0 && running.values().every(isSilent));
  return { aheadBytes: queuedBytes + runningBytes(queuedBytes), storeBytes, awaitsStore };
}
