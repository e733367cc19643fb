/**
 * The state machine of a download, implemented as a pure function with three states.
 *
 * Start with `initialState`. While the download is waiting for data, call `nextState` at least every
 * `stateDefaults.tickMs` with the observations since the last call, and act on the returned `name`:
 * - `resolving`: look up the manifest, or wait for a seeder to read and sign the image.
 * - `swarming`: read from the cache as the swarm fills it. Only the fetch reads from the origin, and only for chunks
 *   that no host has.
 * - `direct`: also read the missing bytes from the rate-limited origin. The swarm fetch continues, so both rates are
 *   measured at the same time.
 *
 * The stall timer, `lagMs`, is the time spent waiting minus `slowFactor` times the time that the origin would have
 * needed for the received bytes. A stalled swarm and a slow swarm are therefore handled the same way, and a download
 * takes at most `stallMs` plus `slowFactor` times as long as it would from the origin alone.
 *
 * During a storm, hosts must not all fall back to the origin, where each would receive only a small share of one link.
 * These rules prevent that:
 * - `direct` starts as a trial, which ends as soon as the swarm is not much slower than the measured origin rate.
 * - While other hosts are receiving the same image, the timer expires after `spreadMs` instead of `stallMs`. The
 *   download also waits `slowFactor` times as long as the origin would need for the remaining bytes, which is long
 *   enough to ride out a seeder's pause.
 * - Those hosts start their trials at the same wall-clock time. Each therefore measures the share that it would receive
 *   in a stampede, and all trials together occupy the origin's link for only `trialMs`, regardless of the number of
 *   hosts.
 */

export interface StateTuning {
  /** Accumulated lag after which a download tries the origin. */
  readonly stallMs: number;
  /**
   * Replaces `stallMs` while other hosts are receiving the image. The limit is finite because a malicious tracker could
   * forge those reports.
   */
  readonly spreadMs: number;
  /** Hosts that are receiving the same image start origin trials only at multiples of this interval. */
  readonly slotMs: number;
  /** Duration of one measurement of the origin's throughput, starting at its first byte. */
  readonly trialMs: number;
  /** Maximum interval between calls to `nextState`. */
  readonly tickMs: number;
  /** How many times slower than the origin the swarm is allowed to be. */
  readonly slowFactor: number;
  /** Assumed origin throughput until it has been measured. A busy Glance worker is slower than this. */
  readonly assumedBytesPerSecond: number;
  /**
   * After a storm, the estimated origin rate doubles at this interval, up to the assumed rate, because the origin may
   * have become faster since it was measured.
   */
  readonly doublingMs: number;
}

export const stateDefaults: StateTuning = {
  stallMs: 10_000,
  spreadMs: 60_000,
  slotMs: 30_000,
  trialMs: 2_000,
  tickMs: 250,
  slowFactor: 4,
  assumedBytesPerSecond: 200e6,
  doublingMs: 60_000,
};

export interface Observations {
  /**
   * What the cluster can currently provide:
   * - `searching`: the lookup has not returned yet.
   * - `seeder`: a seeder is reading the image in order to sign it.
   * - `swarm`: the manifest is known and its chunks are being fetched.
   * - `none`: no seeder is signing the image, or the fetch has failed.
   */
  readonly source: 'searching' | 'seeder' | 'swarm' | 'none';
  /** Time spent waiting for data since the last call. Excludes time spent waiting for a slow client. */
  readonly waitedMs: number;
  /** Bytes received from the swarm since the last call, in any order. */
  readonly swarmBytes: number;
  /** Bytes received from the origin since the last call. */
  readonly originBytes: number;
  /** Whether other hosts were reported to be receiving the image (`onSpread`) since the last call. */
  readonly hasSpread: boolean;
  /** Bytes that the download has not delivered yet. */
  readonly remainingBytes: number;
  /** The origin rate limit, if known. It is 0 while origin reads are paused. */
  readonly limitBytesPerSecond?: number | undefined;
}

export interface DownloadState {
  readonly name: 'resolving' | 'swarming' | 'direct';
  /** True in `direct` until the first origin measurement is complete, as long as the cluster still has the image. */
  readonly isTrial: boolean;
  /** The stall timer: how far the swarm has fallen behind its allowed pace. */
  readonly lagMs: number;
  /** Total time spent waiting while other hosts were receiving the image. */
  readonly sharedMs: number;
  /** Time spent waiting since `onSpread` was last called. */
  readonly sinceSpreadMs: number;
  /** The origin's estimated throughput. Undefined until the first measurement. */
  readonly originBytesPerSecond: number | undefined;
  /** What the swarm has delivered since it started lagging. */
  readonly lagging: Sample;
  /** The measurement in progress in the `direct` state. */
  readonly sample: Sample;
}

interface Sample {
  readonly ms: number;
  readonly swarmBytes: number;
  readonly originBytes: number;
}

const EMPTY: Sample = { ms: 0, swarmBytes: 0, originBytes: 0 };
/** How long one `onSpread` notification remains in effect. Notifications arrive about once per second. */
const SPREAD_LASTS_MS = 3_000;

export const initialState: DownloadState = {
  name: 'resolving',
  isTrial: false,
  lagMs: 0,
  sharedMs: 0,
  sinceSpreadMs: Infinity,
  originBytesPerSecond: undefined,
  lagging: EMPTY,
  sample: EMPTY,
};

/** `wallMs` is the wall-clock time in milliseconds, which is roughly synchronized across the cluster's hosts. */
export function nextState(
  before: DownloadState,
  seen: Observations,
  wallMs: number,
  tuning: StateTuning = stateDefaults,
): DownloadState {
  // The wait for a seeder needs no stall timer, because it times out on its own if the seeder makes no progress.
  if (seen.source === 'seeder') return initialState;
  const state = advance(before, seen, tuning);
  if (seen.source === 'none') return { ...state, name: 'direct', isTrial: false, lagging: EMPTY, sample: EMPTY };
  if (state.name === 'direct') return measure(state, seen, tuning);
  const name = seen.source === 'swarm' ? 'swarming' : 'resolving';
  const isInSlot = !isShared(state) || wallMs % tuning.slotMs < Math.max(seen.waitedMs, 2 * tuning.tickMs);
  const isSlow = seen.source === 'swarm' && state.lagMs >= tuning.stallMs;
  const isLate = isSlow && !waitsForOthers(state, seen, tuning);
  return isLate && isInSlot ? { ...state, name: 'direct', isTrial: true, sample: EMPTY } : { ...state, name };
}

/** Advances the stall timer. */
function advance(state: DownloadState, seen: Observations, tuning: StateTuning): DownloadState {
  const { waitedMs } = seen;
  const sinceSpreadMs = seen.hasSpread ? 0 : state.sinceSpreadMs + waitedMs;
  const isStorm = isShared({ sinceSpreadMs });
  const measured = state.originBytesPerSecond;
  const growth = isStorm ? 1 : 2 ** (waitedMs / tuning.doublingMs);
  const originBytesPerSecond =
    measured && Math.max(measured, Math.min(tuning.assumedBytesPerSecond, measured * growth));
  const aged = { ...state, sinceSpreadMs, originBytesPerSecond, sharedMs: state.sharedMs + (isStorm ? waitedMs : 0) };
  const speed = isStorm ? Math.min(1, tuning.stallMs / tuning.spreadMs) : 1;
  const lateMs = waitedMs - allowedMs(state, seen, seen.swarmBytes, tuning);
  const lagMs = Math.min(tuning.stallMs, Math.max(0, state.lagMs + speed * lateMs));
  return { ...aged, lagMs, lagging: lagMs === 0 ? EMPTY : add(state.lagging, seen) };
}

/** Returns the time that the cluster is allowed to take for the given number of bytes. */
function allowedMs(state: DownloadState, seen: Observations, bytes: number, tuning: StateTuning): number {
  const estimate = state.originBytesPerSecond ?? tuning.assumedBytesPerSecond;
  const rate = Math.min(estimate, seen.limitBytesPerSecond ?? Infinity);
  return rate === 0 ? Infinity : (tuning.slowFactor * 1000 * bytes) / rate;
}

function isShared(state: Pick<DownloadState, 'sinceSpreadMs'>): boolean {
  return state.sinceSpreadMs < SPREAD_LASTS_MS;
}

/**
 * Whether to keep waiting because other hosts are receiving the image. The deadline depends on the measured origin
 * rate, so the more hosts shared the origin's link in a trial, the longer each of them waits.
 */
function waitsForOthers(state: DownloadState, seen: Observations, tuning: StateTuning): boolean {
  const deadlineMs = tuning.spreadMs + allowedMs(state, seen, seen.remainingBytes, tuning);
  return isShared(state) && state.sharedMs < deadlineMs;
}

/** Compares the origin's throughput with the swarm's, once every `trialMs`. */
function measure(state: DownloadState, seen: Observations, tuning: StateTuning): DownloadState {
  const name = seen.source === 'swarm' ? 'swarming' : 'resolving';
  const back = { name, isTrial: false, lagging: EMPTY, sample: EMPTY } as const;
  // The origin can be slow to respond or blocked by the rate limit. Return to the swarm if it recovers in the meantime.
  if (state.sample.originBytes + seen.originBytes === 0)
    return seen.source === 'swarm' && seen.swarmBytes > 0 && state.lagMs === 0 ? { ...state, ...back } : state;
  const sample = add(state.sample, seen);
  if (sample.ms < tuning.trialMs) return { ...state, sample };
  const measured = { ...state, originBytesPerSecond: (1000 * sample.originBytes) / sample.ms };
  // A trial takes bandwidth away from the swarm, so also consider the swarm's rate before the trial.
  const swarmRate = Math.max(swarmRateOf(sample), state.isTrial ? swarmRateOf(state.lagging) : 0);
  const isSwarmGood = seen.source === 'swarm' && swarmRate * (tuning.slowFactor - 1) >= measured.originBytesPerSecond;
  // Keep up to half of the stall timeout as lag, so that a peer gains little by being fast only during trials.
  if (isSwarmGood || waitsForOthers(measured, seen, tuning))
    return { ...measured, ...back, lagMs: Math.min(state.lagMs, tuning.stallMs / 2) };
  return { ...measured, isTrial: false, sample: EMPTY };
}

function add(sample: Sample, seen: Observations): Sample {
  return {
    ms: sample.ms + seen.waitedMs,
    swarmBytes: sample.swarmBytes + seen.swarmBytes,
    originBytes: sample.originBytes + seen.originBytes,
  };
}

function swarmRateOf({ ms, swarmBytes }: Sample): number {
  return ms === 0 ? 0 : (1000 * swarmBytes) / ms;
}
