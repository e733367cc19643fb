import { expect, test } from 'vitest';
import { throttleDelayMs } from '../src/index.ts';

const NOW_MS = Date.parse('2027-01-04T10:00:00Z');
const dateIn = (seconds: number): string => new Date(NOW_MS + 1000 * seconds).toUTCString();

test.for<[number, Record<string, string>, number, number | undefined]>([
  [429, { 'retry-after': '60' }, 0, 60_000],
  [429, { 'retry-after': '1.5' }, 0, 1500],
  [429, { 'retry-after': dateIn(30) }, 0, 30_000],
  [429, { 'retry-after': dateIn(530), date: dateIn(500) }, 0, 30_000],
  [429, { 'retry-after': dateIn(-30) }, 0, 1000],
  [429, { 'retry-after': '0' }, 0, 1000],
  [429, { 'retry-after': 'soon' }, 0, 1000],
  [429, { 'retry-after': '999999999' }, 0, 3_600_000],
  [429, { 'retry-after': '1' }, 3, 8000],
  [429, {}, 0, 1000],
  [429, {}, 5000, 60_000],
  [503, { 'retry-after': '5' }, 0, 5000],
  [503, {}, 0, undefined],
  [200, { 'retry-after': '5' }, 0, undefined],
])('HTTP %i with %j after %i refusals asks for a delay of %s ms', ([status, headers, refusals, expected]) => {
  expect(throttleDelayMs({ status, header: (name) => headers[name] }, NOW_MS, refusals)).toBe(expected);
});
