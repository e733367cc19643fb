/**
 * Decides whether a host waits for the seeder or streams from Glance, if the cluster lacks an image. It waits only if
 * that saves a read from the Glance store or gives it a prepared disk. See "Cache misses" in docs/design.md.
 */
import { stateDefaults } from '@quarry/download/states';

/** What a host says about itself when it asks for an image. */
export interface MissRequest {
  /** Whether the host has a token with which it can read the image from Glance itself. */
  readonly canReadOrigin: boolean;
  /** Whether the image is signed, but no host has all of its chunks. */
  readonly isEvicted: boolean;
  readonly isUnshelve: boolean;
}

/** What the seeder knows when a host polls on behalf of a download that could read the image from Glance itself. */
export interface MissFacts {
  readonly imageBytes: number;
  /** Whether the image is in the public dedup scope. */
  readonly isPublic: boolean;
  /** Whether a host has offered the image or is about to. */
  readonly isOffered: boolean;
  /** Whether the Glance store has already sent part of the image to this seeder. */
  readonly isBeingRead: boolean;
  /** Whether this download, another one or a prefetch is already waiting for the seeder to read the image. */
  readonly hasWaiters: boolean;
  /** Time since this download's first poll. */
  readonly waitedMs: number;
  /** Time since another host last requested the image. Infinity if none has. */
  readonly sinceOtherHostMs: number;
  /** How many downloads of the image, on any host, this seeder has already sent to Glance. */
  readonly directDownloads: number;
  /**
   * Set if a signature would give this download, an unshelve, a prepared disk: the time for which its token allows it to
   * wait.
   */
  readonly prepareWithinMs: number | undefined;
  /** Time since the last poll for another such unshelve that no host has offered. Infinity if there is none. */
  readonly sinceOtherUnshelveMs: number;
  /** The bytes that the seeder must process before the image is signed, including those of other images. */
  readonly aheadBytes: number;
  /** The seeder's throughput during this wait. Undefined until it has been measured. */
  readonly seederBytesPerSecond: number | undefined;
  /** The cluster-wide origin rate limit, or 0 while origin reads are paused. */
  readonly limitBytesPerSecond: number;
  /** The number of downloads of any image that polled within the last minute, including this one. */
  readonly recentDownloads: number;
}

/**
 * - `wait`: the seeder signs the image for this download.
 * - `defer`: the host polls again, because other unshelves may be about to send their requests.
 * - `stream`: the host reads the image from Glance.
 * - `stream-and-seed`: like `stream`, and the seeder also reads the image in the background.
 * - `overloaded`: like `stream`, although waiting would have helped if the seeder were not so far behind.
 */
export type MissDecision = 'wait' | 'defer' | 'stream' | 'stream-and-seed' | 'overloaded';

/** Unshelves that arrive within this time are decided together. */
const GATHER_MS = 500;
/** Hosts that request one image within this time share a read. */
export const SHARED_MS = 60_000;
/** Unshelves that are less than this time apart are part of a mass unshelve. */
const MASS_UNSHELVE_MS = 10_000;
export const MAX_DIRECT_DOWNLOADS = 2;
/** An unshelve starts to wait only if its token lasts this many times as long as the estimated read. */
const TOKEN_MARGIN = 2;

type Cases<Facts> = readonly (readonly [MissDecision, (facts: Facts) => boolean])[];

/** The first case that matches applies. These come first, and need no request to Glance. */
const REQUEST_CASES: Cases<MissRequest> = [
  // A prefetch, a lazy file and the base image of a prepared disk have no other source.
  ['wait', ({ canReadOrigin }) => !canReadOrigin],
  // No other host needs the snapshot, and its manifest is enough to prepare the disk from Glance's file.
  ['stream', (request) => request.isEvicted && request.isUnshelve],
  // Other hosts may need the same base file, and the seeder reads it once for all of them.
  ['wait', ({ isEvicted }) => isEvicted],
];

/** The remaining cases are downloads of an unsigned image. */
const CASES: Cases<MissFacts> = [
  // The image is queued behind much larger ones.
  ['overloaded', isFarBehind],
  // The data comes from a host, so the store stays idle.
  ['wait', ({ isOffered }) => isOffered],
  // Other hosts need the same read, or will.
  ['wait', ({ isPublic, sinceOtherHostMs }) => isPublic || sinceOtherHostMs < SHARED_MS],
  // The only waiter would have to abandon the read when its token expires, so it gives up before much is wasted.
  ['stream', (facts) => facts.hasWaiters && facts.waitedMs >= GATHER_MS && outlastsToken(facts, 1)],
  // A direct download would make the store send the image a second time.
  ['wait', ({ isBeingRead, hasWaiters }) => isBeingRead || hasWaiters],
  // The store does not send the same image indefinitely, not even to a single host.
  ['wait', ({ directDownloads }) => directDownloads >= MAX_DIRECT_DOWNLOADS],
  // A mass unshelve must not queue behind the seeder.
  ['stream', (facts) => isUnshelve(facts) && facts.sinceOtherUnshelveMs < MASS_UNSHELVE_MS],
  // A mass unshelve may be starting, and this unshelve is still looking up its token's lifetime.
  ['defer', (facts) => isUnshelve(facts) && facts.waitedMs < GATHER_MS],
  // A prepared disk saves more time than the wait costs, because Nova neither converts nor rebases it.
  ['wait', (facts) => isUnshelve(facts) && !outlastsToken(facts, TOKEN_MARGIN)],
  // Nova is about to delete the snapshot, so no other host will need it.
  ['stream', isUnshelve],
  // This is the second host to need the image, so more are likely to follow.
  ['stream-and-seed', ({ sinceOtherHostMs }) => sinceOtherHostMs < Infinity],
];

/** Returns undefined if the decision is left to `decideMiss`. */
export function decideByRequest(request: MissRequest): MissDecision | undefined {
  return REQUEST_CASES.find(([, matches]) => matches(request))?.[0];
}

/** If no case matches, the download streams, because the store sends the image once either way. */
export function decideMiss(facts: MissFacts): MissDecision {
  return CASES.find(([, matches]) => matches(facts))?.[0] ?? 'stream';
}

function isUnshelve({ prepareWithinMs }: MissFacts): boolean {
  return prepareWithinMs !== undefined;
}

function outlastsToken(facts: MissFacts, margin: number): boolean {
  return facts.prepareWithinMs !== undefined && margin * estimateWaitMs(facts) >= facts.prepareWithinMs;
}

function estimateWaitMs(facts: MissFacts): number {
  return (1000 * facts.aheadBytes) / (facts.seederBytesPerSecond ?? assumedOriginRate(facts));
}

function assumedOriginRate({ limitBytesPerSecond }: MissFacts): number {
  return Math.min(stateDefaults.assumedBytesPerSecond, limitBytesPerSecond);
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

/** Whether Glance would be much faster than the seeder, even if all recent downloads had to share its link. */
function isFarBehind(facts: MissFacts): boolean {
  const { imageBytes, aheadBytes, recentDownloads } = facts;
  if (facts.isBeingRead || facts.seederBytesPerSecond === undefined) return false;
  const sharedBytes = recentDownloads * imageBytes;
  const isStorm = recentDownloads > 1 && aheadBytes <= SEEDER_READS_PER_BYTE * sharedBytes;
  const downloadMs = (1000 * sharedBytes) / assumedOriginRate(facts);
  return !isStorm && estimateWaitMs(facts) > MIN_WAIT_MS + DOWNLOAD_FACTOR * downloadMs;
}
