/** Decides whether a download waits for its signature, or reads Glance as Nova alone would. */
import { stateDefaults } from '../states.ts';
import type { SignAnswer } from './sign-messages.ts';

export interface WaitFacts extends Pick<SignAnswer, 'aheadBytes' | 'storeBytes' | 'waitingDownloads'> {
  readonly imageBytes: number;
  /** The measured growth of the seeder's `workedBytes`. */
  readonly seederBytesPerSecond: number;
  /** The cluster's limit on reads from the origin. 0 while reads are paused. */
  readonly limitBytesPerSecond: number;
}

/** A wait up to this time is always accepted, because the estimate is rough. */
const MIN_WAIT_MS = 30_000;
/**
 * A wait may take this many times as long as the download from Glance. After that download Nova still hashes, converts
 * and rebases the image, and the store has sent bytes that the hosts have.
 */
const DOWNLOAD_FACTOR = 8;
/** A seeder works on each byte of an image at most this often: it receives the byte, and hashes it. */
const SEEDER_PASSES = 2;

export function decideWait(facts: WaitFacts): 'wait' | 'leave' {
  const { imageBytes, aheadBytes = 0, storeBytes = 0, waitingDownloads = 1 } = facts;
  // The store would send these bytes twice, and no faster to this host.
  if (storeBytes > 0) return 'wait';
  // If all waiting downloads left, the store's link would carry this much before this image had arrived.
  const sharedBytes = Math.max(1, waitingDownloads) * imageBytes;
  const isStorm = waitingDownloads > 1 && aheadBytes <= SEEDER_PASSES * sharedBytes;
  if (isStorm) return 'wait';
  const downloadMs = (1000 * sharedBytes) / Math.min(stateDefaults.assumedBytesPerSecond, facts.limitBytesPerSecond);
  const waitMs = (1000 * aheadBytes) / facts.seederBytesPerSecond;
  return waitMs > MIN_WAIT_MS + DOWNLOAD_FACTOR * downloadMs ? 'leave' : 'wait';
}
