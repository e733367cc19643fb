import type { ImageRef } from '@quarry/content';
import type { SignAnswer } from '@quarry/download';
import type { SignProgress } from '../signing/signing-port.ts';
import type { WatchedImage } from '../watch-state.ts';

interface QueueFacts {
  readonly queued: ReadonlyMap<ImageRef, WatchedImage>;
  readonly running: ReadonlyMap<ImageRef, Readonly<SignProgress>>;
  /** The current `Clock.now` time. */
  readonly nowMs: number;
}

/** The seeder reports that it is waiting for the Glance store after receiving no data for this long. */
const STORE_SILENCE_MS = 2000;

/**
 * Estimates the work remaining before a queued image is signed, assuming that the images in progress share the seeder's
 * throughput equally.
 */
export function describeWait(
  image: WatchedImage,
  { queued, running, nowMs }: QueueFacts,
): Pick<SignAnswer, 'aheadBytes' | 'storeBytes' | 'awaitsStore'> {
  const isSilent = ({ storeRequestAtMs = nowMs }: SignProgress): boolean =>
    nowMs - storeRequestAtMs >= STORE_SILENCE_MS;
  const runningBytes = (maxBytes: number): number =>
    running.values().reduce((sum, { leftBytes }) => sum + Math.min(leftBytes, maxBytes), 0);
  const own = running.get(image.ref);
  const storeBytes = own?.storeBytes ?? 0;
  const hasFailed = image.awaitsStore === true && storeBytes === 0;
  if (own) return { aheadBytes: runningBytes(own.leftBytes), storeBytes, awaitsStore: hasFailed || isSilent(own) };

  const isAhead = ({ ref, isAwaited, queuedAtMs }: WatchedImage): boolean =>
    ref !== image.ref && isAwaited === true && queuedAtMs <= image.queuedAtMs && !running.has(ref);
  const ahead = queued.values().filter(isAhead);
  const queuedBytes = ahead.reduce((sum, { imageBytes }) => sum + imageBytes, image.imageBytes);
  const awaitsStore = hasFailed || (running.size > 0 && running.values().every(isSilent));
  return { aheadBytes: queuedBytes + runningBytes(queuedBytes), storeBytes, awaitsStore };
}
