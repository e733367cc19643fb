import { expect, test } from 'vitest';
import { isGood, summarizeRuns } from '../../src/run/load-test-result.ts';
import { textReport } from '../../src/run/reports.ts';
import { methodResult, resultOf } from '../support/storm-results.ts';

const runs = [9, 4, 7].map((makespanSeconds) => methodResult({ makespanSeconds }));

test('shows the median run, and lists the times of all runs in order', () => {
  const summary = summarizeRuns(runs);
  expect(summary.makespanSeconds).toBe(7);
  expect(textReport(resultOf(summary))).toContain('quarry: its 3 runs took 9.00 s, 4.00 s, 7.00 s');
});

test.for([
  ['corrupt data', { wrongBytes: 1 }],
  ['a failed unshelve', { failures: [{ host: 0, failure: 'timed out', isExpected: true }] }],
] as const)('fails the load test if any run had %s', ([, fault]) => {
  const slowest = methodResult({ makespanSeconds: 99, ...fault });
  expect(isGood(resultOf(summarizeRuns([...runs, slowest])))).toBe(false);
});
