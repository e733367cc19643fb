/** Pure functions that decide which fetch priorities are currently allowed to use this host's link. */
import type { FetchPriority } from '@quarry/content';

/**
 * Background work resumes only after this delay, because a reader that just had a cache miss will probably have
 * another.
 */
export const QUIET_MS = 1000;
/**
 * The delay before read-ahead resumes. Background work also uses this shorter delay once it has been yielding for
 * `MAX_YIELD_MS`, so that it does not starve.
 */
export const SHORT_QUIET_MS = 100;
export const MAX_YIELD_MS = 10_000;
/** A gap this long ends a series of interruptions. */
const SERIES_GAP_MS = 2 * QUIET_MS;

type Level = Exclude<FetchPriority, 'urgent'>;

/** Times are `Clock.now` values in milliseconds. */
export interface PriorityGate {
  readonly nowMs: number;
  /** The lowest priority that is allowed to run. */
  readonly lowest: Level;
  readonly isUrgentWaiting: boolean;
  /** When `lowest` will change if nothing else happens. */
  readonly changesAtMs: number | undefined;
  /** The highest active priority. Urgent counts as normal. */
  readonly highest: Level;
  /** When read-ahead and background work, respectively, last had to yield. */
  readonly readAheadYieldedAtMs: number;
  readonly backgroundYieldedAtMs: number;
  /** When the current series of interruptions to background work started. */
  readonly seriesBeganAtMs: number;
}

export const firstGate: PriorityGate = {
  nowMs: -Infinity,
  lowest: 'background',
  isUrgentWaiting: false,
  changesAtMs: undefined,
  highest: 'background',
  readAheadYieldedAtMs: -Infinity,
  backgroundYieldedAtMs: -Infinity,
  seriesBeganAtMs: -Infinity,
};

/**
 * Computes the next gate state. `active` holds the priorities of the fetches that are receiving data or are about to.
 * Call this whenever those priorities change.
 */
export function nextGate(before: PriorityGate, active: ReadonlySet<FetchPriority>, nowMs: number): PriorityGate {
  const highest = highestOf(active);
  const levels = [before.highest, highest];
  const readAheadYieldedAtMs = levels.includes('normal') ? nowMs : before.readAheadYieldedAtMs;
  const isInterrupted = levels.some((level) => level !== 'background');
  const backgroundYieldedAtMs = isInterrupted ? nowMs : before.backgroundYieldedAtMs;
  const isNewSeries = before.highest === 'background' && nowMs - before.backgroundYieldedAtMs > SERIES_GAP_MS;
  const seriesBeganAtMs = isNewSeries ? nowMs : before.seriesBeganAtMs;
  const history = { highest, readAheadYieldedAtMs, backgroundYieldedAtMs, seriesBeganAtMs };
  const gateOf = (lowest: Level, changesAtMs?: number): PriorityGate => {
    return { ...history, nowMs, lowest, changesAtMs, isUrgentWaiting: active.has('urgent') };
  };

  if (highest === 'normal') return gateOf('normal');
  const readAheadAtMs = readAheadYieldedAtMs + SHORT_QUIET_MS;
  if (nowMs < readAheadAtMs) return gateOf('normal', readAheadAtMs);
  if (highest === 'readAhead') return gateOf('readAhead');
  const overdueAtMs = Math.max(seriesBeganAtMs + MAX_YIELD_MS, backgroundYieldedAtMs + SHORT_QUIET_MS);
  const backgroundAtMs = Math.min(backgroundYieldedAtMs + QUIET_MS, overdueAtMs);
  return nowMs < backgroundAtMs ? gateOf('readAhead', backgroundAtMs) : gateOf('background');
}

function highestOf(active: ReadonlySet<FetchPriority>): Level {
  if (active.has('urgent') || active.has('normal')) return 'normal';
  return active.has('readAhead') ? 'readAhead' : 'background';
}

/** Ordered from highest to lowest. */
export const PRIORITIES: readonly FetchPriority[] = ['urgent', 'normal', 'readAhead', 'background'];

/** Returns false if fetches with this priority are paused. */
export function mayRun(priority: FetchPriority, { lowest }: Pick<PriorityGate, 'lowest'>): boolean {
  return PRIORITIES.indexOf(priority) <= PRIORITIES.indexOf(lowest);
}
