import { expect, test } from 'vitest';
import { isGoodMonth, evaluateMonth } from '../../src/month/evaluate-month.ts';
import type { DayResult, MonthResult, UnshelveResult } from '../../src/month/month-result.ts';

const unshelve: UnshelveResult = {
  instance: 0,
  snapshot: '',
  host: 'compute-1',
  isOfLastNight: true,
  isRight: true,
  isPrepared: true,
  isLeftToNova: false,
  borrowedFrom: undefined,
  imageBytes: 100,
  forecastBytes: 0,
  unready: undefined,
  shelveBytes: 0,
  unshelveBytes: 0,
};
const golden = { snapshot: '', isAllowed: true, isFirstNight: false, isBorrowing: true, outcome: undefined };
const goodDay = {
  events: [],
  shelves: 1,
  goldenShelves: [golden],
  unshelves: [unshelve],
  storeBytes: 0,
  aloneBytes: 100,
  cpuSeconds: 1,
};
const nothing = { leftBytes: 0, files: [], sharedBytes: 0, livingBytes: 1 };

/** Returns fifteen passing days, with `change` applied to one of them. */
function monthWith(changedDay: number, change: Partial<DayResult>, atEnd = nothing): MonthResult {
  const days = Array.from({ length: 15 }, (_, index) => ({
    ...goodDay,
    day: index + 1,
    cacheParts: {},
    isTruncated: false,
    seconds: 1,
    ...(index + 1 === changedDay && change),
  }));
  const sizes = { hosts: 6, seeders: 2, projects: 3, oldSnapshots: 0, hostCacheBytes: 1, seederCacheBytes: 1 };
  return { seed: 1, ...sizes, days, privateBytes: { atEnd, afterDeletingAll: nothing } };
}

const withUnshelve = (change: Partial<UnshelveResult>) => ({ unshelves: [{ ...unshelve, ...change }] });

test.each([
  ['disks with correct contents', monthWith(2, withUnshelve({ isRight: false }))],
  ['prepared disk', monthWith(2, withUnshelve({ isPrepared: false }))],
  ['for those snapshots', monthWith(2, withUnshelve({ shelveBytes: 29 }))],
  ['worst day', monthWith(2, { storeBytes: 100 })],
  ['forecast', monthWith(2, withUnshelve({ isOfLastNight: false, unshelveBytes: 141 }))],
  ['private data', monthWith(2, {}, { ...nothing, leftBytes: 1 })],
  ['private data', monthWith(2, {}, { ...nothing, livingBytes: 0 })],
  ['golden image', monthWith(2, { goldenShelves: Array(2).fill({ ...golden, isBorrowing: false }) })],
  ['golden image', monthWith(2, { goldenShelves: [{ ...golden, isAllowed: false }] })],
  ['golden image', { ...monthWith(1, {}), days: monthWith(1, {}).days.map((day) => ({ ...day, goldenShelves: [] })) }],
  ['CPU time', monthWith(15, { cpuSeconds: 3.2 })],
])('fails only the "%s" check when a single measurement misses its target', (what, month) => {
  expect(evaluateMonth(month).filter(({ isMet }) => !isMet)).toMatchObject([{ what: expect.stringContaining(what) }]);
  expect(isGoodMonth(month)).toBe(false);
});

test('tolerates poor performance on the first day, but not a corrupt disk', () => {
  expect(isGoodMonth(monthWith(1, { storeBytes: 1000, ...withUnshelve({ isPrepared: false }) }))).toBe(true);
  expect(isGoodMonth(monthWith(1, withUnshelve({ isRight: false })))).toBe(false);
});

test("does not expect deduplication in a golden image's first night", () => {
  const goldenShelves = Array(2).fill({ ...golden, isFirstNight: true, isBorrowing: false });
  expect(isGoodMonth(monthWith(6, { goldenShelves }))).toBe(true);
});
