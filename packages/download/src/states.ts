/**
 * The three states of a download, as a pure function.
 *
 * How to drive it: begin with `initialState`. While the download waits for its next bytes, call `nextState` at least
 * every `stateDefaults.tickMs` with what happened since the last call. Then act on `name`:
 * - `resolving`: look for the manifest, or wait for the seeder that reads the image and signs it.
 * - `swarming`: read from the cache what the swarm brings. Only the fetch reads the origin, for what no host has.
 * - `direct`: also read the missing bytes from the limited origin. The swarm's fetch continues, so that both rates are
 *   measured at the same time.
 *
 * The stall timer is `lagMs`: the time waited, minus `slowFactor` times the time that the origin would have needed for
 * the bytes that arrived. So a silent swarm and a slow one are the same case, and a download takes at most `stallMs`
 * plus `slowFactor` times as long as from the origin alone.
 *
 * A storm must not move to the origin, where each host would get a small part of one link. These rules prevent that:
 * - `direct` begins as a trial, and ends as soon as the swarm is not much slower than the measured origin.
 * - While other hosts receive the same image, the timer needs `spreadMs` instead of `stallMs`. The download also
 *   waits `slowFactor` times as long as the origin would need for the rest, which outlasts the pause of a seeder.
 * - Such hosts begin their trials at the same time of day. So each measures the share that it would get in a stampede,
 *   and all trials together take the origin's link for `trialMs`, however many hosts there are.
 */

export interface StateTuning {
  /** Lag after which a download tries the origin. */
  readonly stallMs: number;
  /** Replaces `stallMs` while other hosts receive the image. A hostile tracker can claim that, so it is finite. */
  readonly spreadMs: number;
  /** Hosts that receive the same image begin trials only at multiples of this time. */
  readonly slotMs: number;
  /** Duration of one measurement of the origin, from its first byte. */
  readonly trialMs: number;
  /** Maximum time between two calls of `nextState`. */
  readonly tickMs: number;
  /** The swarm may be this many times slower than the origin. */
  readonly slowFactor: number;
  /** Rate of an origin that was not measured. A busy worker of Glance sends less. */
  readonly assumedBytesPerSecond: number;
  /** After a storm a measured rate doubles in this time, up to the assumed one: the origin may be faster now. */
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
   * What the cluster offers now. `searching`: no answer yet. `seeder`: a seeder is reading the image to sign it.
   * `swarm`: the manifest is known and its fetch runs. `none`: no seeder signs the image, or the fetch has failed.
   */
  readonly source: 'searching' | 'seeder' | 'swarm' | 'none';
  /** Time since the last call in which the download waited for bytes. Time that a slow client takes does not count. */
  readonly waitedMs: number;
  /** Bytes that the swarm has brought since the last call, in any order. */
  readonly swarmBytes: number;
  /** Bytes that the origin has sent since the last call. */
  readonly originBytes: number;
  /** Whether `onSpread` was called since the last call. */
  readonly hasSpread: boolean;
  /** Bytes that the download has not delivered yet. */
  readonly remainingBytes: number;
  /** The limit on reads from the origin, if it is known. 0 while reads are paused. */
  readonly limitBytesPerSecond?: number | undefined;
}

export interface DownloadState {
  readonly name: 'resolving' | 'swarming' | 'direct';
  /** Whether `direct` has not finished its first measurement, and the cluster still offers the image. */
  readonly isTrial: boolean;
  /** The stall timer. */
  readonly lagMs: number;
  /** Total time waited while other hosts received the image. */
  readonly sharedMs: number;
  /** Time waited since `onSpread` was last called. */
  readonly sinceSpreadMs: number;
  /** The estimated rate of the origin; undefined before the first measurement. */
  readonly originBytesPerSecond: number | undefined;
  /** The swarm's bytes since it began to lag. */
  readonly lagging: Sample;
  /** The measurement that runs in `direct`. */
  readonly sample: Sample;
}

interface Sample {
  readonly ms: number;
  readonly swarmBytes: number;
  readonly originBytes: number;
}

const EMPTY: Sample = { ms: 0, swarmBytes: 0, originBytes: 0 };
/** `onSpread` is called about once a second. One call counts for this time. */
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

/** `wallMs` is the time of day in milliseconds, on which the hosts of a cluster roughly agree. */
export function nextState(
  before: DownloadState,
  seen: Observations,
  wallMs: number,
  tuning: StateTuning = stateDefaults,
): DownloadState {
  // That wait ends by itself when the seeder makes no progress.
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

/** Runs the stall timer. */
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

/** The time that the cluster may take for this number of bytes. */
function allowedMs(state: DownloadState, seen: Observations, bytes: number, tuning: StateTuning): number {
  const estimate = state.originBytesPerSecond ?? tuning.assumedBytesPerSecond;
  const rate = Math.min(estimate, seen.limitBytesPerSecond ?? Infinity);
  return rate === 0 ? Infinity : (tuning.slowFactor * 1000 * bytes) / rate;
}

function isShared(state: Pick<DownloadState, 'sinceSpreadMs'>): boolean {
  return state.sinceSpreadMs < SPREAD_LASTS_MS;
}

/** The more hosts share the origin's link in a trial, the longer each of them waits. */
function waitsForOthers(state: DownloadState, seen: Observations, tuning: StateTuning): boolean {
  const deadlineMs = tuning.spreadMs + allowedMs(state, seen, seen.remainingBytes, tuning);
  return isShared(state) && state.sharedMs < deadlineMs;
}

/** Compares the origin with the cluster, once in each `trialMs`. */
function measure(state: DownloadState, seen: Observations, tuning: StateTuning): DownloadState {
  const name = seen.source === 'swarm' ? 'swarming' : 'resolving';
  const back = { name, isTrial: false, lagging: EMPTY, sample: EMPTY } as const;
  // The origin may answer late, or the limit may have no room. The swarm can recover meanwhile.
  if (state.sample.originBytes + seen.originBytes === 0)
    return seen.source === 'swarm' && seen.swarmBytes > 0 && state.lagMs === 0 ? { ...state, ...back } : state;
  const sample = add(state.sample, seen);
  if (sample.ms < tuning.trialMs) return { ...state, sample };
  const measured = { ...state, originBytesPerSecond: (1000 * sample.originBytes) / sample.ms };
  // A trial takes a part of the link from the swarm, so the swarm's rate before the trial counts too.
  const swarmRate = Math.max(swarmRateOf(sample), state.isTrial ? swarmRateOf(state.lagging) : 0);
  const isSwarmGood = seen.source === 'swarm' && swarmRate * (tuning.slowFactor - 1) >= measured.originBytesPerSecond;
  // Half of the lag stays, so that a peer gains little if it is fast only during trials.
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
