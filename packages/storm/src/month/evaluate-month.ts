/** Checks the results of the month test against Quarry's design goals. */
import { formatBytes } from '@quarry/runtime';
import { sumOf, type DayResult, type MonthResult, type UnshelveResult } from './month-result.ts';

export interface Row {
  readonly what: string;
  readonly measured: string;
  readonly wanted: string;
  readonly isMet: boolean;
}

const WEEK_DAYS = 7;
const MIN_PREPARED_FRACTION = 0.99;
const MIN_BORROWING_FRACTION = 0.9;
const MAX_STORE_FRACTION = 0.02;
const MAX_FORECAST_ERROR = 0.1;
const MAX_CPU_GROWTH = 1.3;
/**
 * Fraction of a cache in use at which the cache counts as full. Pins are limited to 80% of a cache, so at this level
 * there is no capacity to pin another snapshot.
 */
export const FULL_FRACTION = 0.7;

/** Evaluates every day but the first. The CPU time check is omitted for runs of two weeks or less. */
export function evaluateMonth({ days: [, ...days], privateBytes }: MonthResult): readonly Row[] {
  const unshelves = days.flatMap((day) => day.unshelves);
  const fresh = unshelves.filter(({ isOfLastNight }) => isOfLastNight);
  const right = unshelves.filter(({ isRight }) => isRight).length;
  const preparable = fresh.filter(({ isLeftToNova }) => !isLeftToNova);
  const prepared = preparable.filter(({ isPrepared }) => isPrepared).length;
  const freshBytes = sumOf(fresh, ({ shelveBytes, unshelveBytes }) => shelveBytes + unshelveBytes);
  const freshFraction = freshBytes / sizeOf(fresh);
  const freshError = forecastErrorOf(fresh);
  const allError = forecastErrorOf(unshelves);
  const { atEnd, afterDeletingAll } = privateBytes;
  return [
    {
      what: 'disks with correct contents',
      measured: `${right} of ${unshelves.length}`,
      wanted: 'all',
      isMet: right === unshelves.length,
    },
    {
      what: 'prepared disks for snapshots from the last 24 hours',
      measured: `${percent(prepared / preparable.length)} (${prepared} of ${preparable.length})`,
      wanted: 'at least 99%',
      isMet: prepared / preparable.length >= MIN_PREPARED_FRACTION,
    },
    {
      what: 'store reads for those snapshots, relative to stock Nova',
      measured: `${percent(freshFraction)} (${formatBytes(freshBytes)} of ${formatBytes(sizeOf(fresh))})`,
      wanted: 'at most 2%',
      isMet: freshFraction <= MAX_STORE_FRACTION,
    },
    checkWorstDay(days),
    {
      what: 'forecast error, relative to store reads by stock Nova',
      measured: `${percent(freshError)} (all unshelves: ${percent(allError)})`,
      wanted: 'at most 10%',
      isMet: Math.max(freshError, allError) <= MAX_FORECAST_ERROR,
    },
    {
      what: 'private data of deleted images left at the end',
      measured: `${formatBytes(atEnd.leftBytes)} (after deleting all: ${formatBytes(afterDeletingAll.leftBytes)})`,
      wanted: 'none',
      isMet: atEnd.leftBytes + afterDeletingAll.leftBytes === 0 && atEnd.livingBytes > 0,
    },
    checkBorrowing(days),
    ...(days.length >= 2 * WEEK_DAYS ? [checkCpuTime(days)] : []),
  ];
}

/** Bytes read from the Glance store with and without Quarry, for the first day and for all later days combined. */
export function totalsOf({ days: [first, ...later] }: MonthResult): Readonly<Record<string, number>> {
  return {
    firstStoreBytes: first?.storeBytes ?? 0,
    firstAloneBytes: first?.aloneBytes ?? 0,
    laterStoreBytes: sumOf(later, ({ storeBytes }) => storeBytes),
    laterAloneBytes: sumOf(later, ({ aloneBytes }) => aloneBytes),
  };
}

/** Whether every check passed and the first day's disks are correct as well. */
export function isGoodMonth(result: MonthResult): boolean {
  const areDisksCorrect = result.days.every(({ unshelves }) => unshelves.every(({ isRight }) => isRight));
  return areDisksCorrect && evaluateMonth(result).every(({ isMet }) => isMet);
}

function checkWorstDay(days: readonly DayResult[]): Row {
  const fractionOf = ({ storeBytes, aloneBytes }: DayResult): number => storeBytes / Math.max(1, aloneBytes);
  const worst = days.reduce((a, b) => (fractionOf(b) > fractionOf(a) ? b : a));
  return {
    what: 'total store reads on the worst day, relative to stock Nova',
    measured: `${percent(fractionOf(worst))} (day ${worst.day})`,
    wanted: 'below 100%',
    isMet: fractionOf(worst) < 1,
  };
}

function checkBorrowing(days: readonly DayResult[]): Row {
  const shelves = days.flatMap(({ goldenShelves }) => goldenShelves);
  const expected = shelves.filter(({ isAllowed, isFirstNight }) => isAllowed && !isFirstNight);
  const borrowing = expected.filter(({ isBorrowing }) => isBorrowing).length;
  const withoutAccess = shelves.filter(({ isAllowed }) => !isAllowed);
  const forbidden = withoutAccess.filter(({ isBorrowing }) => isBorrowing).length;
  return {
    what: 'snapshots deduplicated against their golden image',
    measured: `${borrowing} of ${expected.length} (without access: ${forbidden} of ${withoutAccess.length})`,
    wanted: 'at least 90% (none)',
    isMet: borrowing / expected.length >= MIN_BORROWING_FRACTION && forbidden === 0,
  };
}

function checkCpuTime(days: readonly DayResult[]): Row {
  const meanOf = (week: readonly DayResult[]): number =>
    sumOf(week, ({ cpuSeconds }) => cpuSeconds) / sumOf(week, ({ unshelves }) => unshelves.length);
  const first = meanOf(days.slice(0, WEEK_DAYS));
  const last = meanOf(days.slice(-WEEK_DAYS));
  return {
    what: 'CPU time per unshelve, last week vs. first week',
    measured: `${(last / first).toFixed(2)}x (${last.toFixed(2)} s vs. ${first.toFixed(2)} s)`,
    wanted: 'at most 1.3x',
    isMet: last / first <= MAX_CPU_GROWTH,
  };
}

/**
 * Sums absolute errors, so overestimates and underestimates do not cancel out. A snapshot without a forecast
 * contributes its full size.
 */
function forecastErrorOf(unshelves: readonly UnshelveResult[]): number {
  const errorOf = ({ forecastBytes, unshelveBytes, imageBytes }: UnshelveResult): number =>
    forecastBytes === undefined ? imageBytes : Math.abs(unshelveBytes - forecastBytes);
  return sumOf(unshelves, errorOf) / sizeOf(unshelves);
}

function sizeOf(unshelves: readonly UnshelveResult[]): number {
  return sumOf(unshelves, ({ imageBytes }) => imageBytes);
}

export function percent(fraction: number): string {
  return `${(100 * fraction).toFixed(1)}%`;
}
