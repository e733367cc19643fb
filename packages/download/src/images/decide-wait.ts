/** Decides whether a download waits for a seeder to sign the image, or reads from Glance as it would without Quarry. */
import { stateDefaults } from '../states.ts';
import type { SignAnswer } from './sign-messages.ts';

export interface WaitInputs extends Pick<SignAnswer, 'aheadBytes' | 'storeBytes' | 'waitingDownloads'> {
  readonly imageBytes: number;
  /** The seeder's throughput, measured from the growth of its `workedBytes`. */
  readonly seederBytesPerSecond: number;
  /** The cluster-wide origin rate limit, or 0 while origin reads are paused. */
  readonly limitBytesPerSecond: number;
}

/** Waits up to this duration are always accepted, because the estimate is imprecise. */
const MIN_WAIT_MS = 30_000;
/**
 * How many times longer the wait can take than a direct download from Glance. The factor accounts for the extra costs
 * of a direct download: Nova still has to hash, convert and rebase the image, and the Glance store sends data that the
 * hosts already have.
 */
const DOWNLOAD_FACTOR = 8;
/** Maximum number of times that a seeder processes each byte of an image: once to receive it and once to hash it. */
const SEEDER_READS_PER_BYTE = 2;

export function decideWait(facts: WaitInputs): 'wait' | 'leave' {
  const { imageBytes, aheadBytes = 0, storeBytes = 0, waitingDownloads = 1 } = facts;
  // The seeder is already reading the image from the Glance store. A direct download would read the same data again,
  // and would be no faster.
  if (storeBytes > 0) return 'wait';
  // If all waiting downloads fell back to Glance and shared its link, the store would send this many bytes before this
  // download finished.
  const sharedBytes = Math.max(1, waitingDownloads) * imageBytes;
  const isStorm = waitingDownloads > 1 && aheadBytes <= SEEDER_READS_PER_BYTE * sharedBytes;
  if (isStorm) return 'wait';
  const downloadMs = (1000 * sharedBytes) / Math.min(stateDefaults.assumedBytesPerSecond, facts.limitBytesPerSecond);
  const waitMs = (1000 * aheadBytes) / facts.seederBytesPerSecond;
  return waitMs > MIN_WAIT_MS + DOWNLOAD_FACTOR * downloadMs ? 'leave' : 'wait';
}
