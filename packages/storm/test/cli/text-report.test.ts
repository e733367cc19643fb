import { expect, test } from 'vitest';
import { textReport } from '../../src/run/reports.ts';
import { isGood } from '../../src/run/load-test-result.ts';
import { methodResult, resultOf } from '../support/storm-results.ts';

test('shows a row for the simulator and each download method that ran, and explains why others were skipped', () => {
  const direct = methodResult({ name: 'direct', makespanSeconds: 281, ratio: 20.9 });
  const text = textReport(resultOf(methodResult(), direct, { name: 'aria2', whyNot: 'aria2c is not installed' }));
  const lines = text.split('\n').slice(5);
  expect(lines.slice(0, 3).map((line) => line.split(' ')[0])).toEqual(['(simulated)', 'quarry', 'direct']);
  expect(lines[1]).toMatch(/ 15\.20 s +1\.13 +14\.90 s .* 1\.01 +0 /);
  expect(lines[2]).toContain(' 281 s ');
  expect(text).toContain('aria2 did not run: aria2c is not installed');
  expect(text).not.toContain('this machine was the bottleneck');
});

test('reports the data sources, a CPU bottleneck and the failed unshelves', () => {
  const failures = [{ host: 1, failure: 'curl exited with 18', isExpected: true }];
  const sources = { local: 0, peer: 75, seeder: 25, origin: 0 };
  const text = textReport(resultOf(methodResult({ cpuIdlePercent: 9, finished: 1, failures, sources })));
  expect(text).toContain('quarry: this machine was the bottleneck (9% CPU idle)');
  expect(text).toContain('1 of 2');
  expect(text).toContain('1 unshelves failed unexpectedly; the first was on host 1: curl exited with 18');
  expect(text).toContain('peers 75.0%, seeders 25.0%');
});

test('passes a load test only if Quarry finished every expected unshelve and no download was corrupt', () => {
  const failed = { host: 1, failure: 'the host was killed', isExpected: false };
  expect(isGood(resultOf(methodResult({ failures: [failed] })))).toBe(true);
  expect(isGood(resultOf(methodResult({ failures: [{ ...failed, isExpected: true }] })))).toBe(false);
  expect(isGood(resultOf(methodResult(), methodResult({ name: 'direct', wrongBytes: 1 })))).toBe(false);
  expect(isGood(resultOf({ name: 'quarry', whyNot: 'no' }))).toBe(false);
});
