/** Decides which priorities may use the link of this host. Pure. */
import type { FetchPriority } from '@quarry/content';

/** A reader that has just missed a chunk will probably miss another one. So background work waits for this time. */
export const QUIET_MS = 1000;
/** Read-ahead waits for this time. So does background work after `MAX_YIELD_MS`, or it might never end. */
export const SHORT_QUIET_MS = 100;
export const MAX_YIELD_MS = 10_000;
/** A gap of this length ends a series of interruptions. */
const SERIES_GAP_MS = 2 * QUIET_MS;

type Level = Exclude<FetchPriority, 'urgent'>;

/** Times are milliseconds of `Clock.now`. */
export interface PriorityGate {
  readonly nowMs: number;
  /** The lowest priority that runs. */
  readonly lowest: Level;
  readonly isUrgentWaiting: boolean;
  /** When `lowest` changes if nothing else happens. */
  readonly changesAtMs: number | undefined;
  /** The highest priority that wants the link. Urgent counts as normal. */
  readonly highest: Level;
  /** When read-ahead, and background work, last had to give way. */
  readonly readAheadYieldedAtMs: number;
  readonly backgroundYieldedAtMs: number;
  /** When the current series of interruptions of background work began. */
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

/** `active`: the priorities of the fetches that receive, or are about to. Call it whenever they change. */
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

/** From the highest to the lowest. */
export const PRIORITIES: readonly FetchPriority[] = ['urgent', 'normal', 'readAhead', 'background'];

/** False if fetches of this priority are paused. */
export function mayRun(priority: FetchPriority, { lowest }: Pick<PriorityGate, 'lowest'>): boolean {
  return PRIORITIES.indexOf(priority) <= PRIORITIES.indexOf(lowest);
}
