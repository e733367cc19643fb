import { expect, test } from 'vitest';
import { loadTestReport } from '../../src/watch/load-test-report.ts';
import { recorded, unshelved } from '../support/recordings.ts';
import { methodResult, resultOf } from '../support/storm-results.ts';

test('includes the measured store traffic with and without Quarry, and the progress of each host', () => {
  const result = resultOf(
    methodResult({ unshelves: unshelved(14, 10) }),
    methodResult({ name: 'direct', makespanSeconds: 30 }),
  );
  const recordings = new Map([
    ['quarry', recorded(15, 100)],
    ['direct', { ...recorded(30, 700), frames: [] }],
  ]);
  const { store, baseline, frames } = loadTestReport(result, Infinity, recordings);
  expect(store).toMatchObject({ sentBytes: Array(15).fill(100), limitBytesPerSecond: null, linkBytesPerSecond: 2.5e6 });
  expect(baseline).toMatchObject({ durationMs: 30_000, sentBytes: Array(30).fill(700) });
  expect(frames[0]?.hosts).toMatchObject([{ host: 'h0', cause: 'slow host h1' }]);
  expect(frames.at(-1)?.hosts).toMatchObject([
    { host: 'h0', elapsedMs: 14_000, bytesBySource: { peer: 90 } },
    { host: 'h1', elapsedMs: 10_000 },
  ]);
});

test('includes the final host states without any seeder samples, and lists the failures', () => {
  const failures = [{ host: 1, failure: 'the host was killed', isExpected: true }];
  const quarry = methodResult({ unshelves: unshelved(14, undefined), finished: 1, wrongBytes: 1, failures });
  const report = loadTestReport(resultOf(quarry, { name: 'aria2', whyNot: 'it is missing' }), Infinity, new Map());
  expect(report.frames).toMatchObject([{ hosts: [{ downloads: { done: 1 } }, { downloads: { failed: 1 } }] }]);
  expect(report.problems).toEqual([
    { level: 'error', text: expect.stringContaining('This load test failed') },
    { level: 'error', text: expect.stringContaining('the host was killed') },
    { level: 'warning', text: 'aria2 did not run: it is missing.' },
  ]);
});

const sources = { local: 2500, peer: 700, seeder: 100, origin: 0 };

test.for([0, 60, 800, 5000])(
  'derives the store reads and the savings from what Glance sent, although %i bytes reached the hosts',
  (originBytes) => {
    const result = resultOf(
      methodResult({ sources, storeBytes: 800, originBytes }),
      methodResult({ name: 'direct', storeBytes: 1000 }),
    );
    const { quarry, baseline, saved, problems } = loadTestReport(result, Infinity, new Map());
    expect([quarry.storeBytes, baseline?.storeBytes]).toEqual([800, 1000]);
    expect(saved).toEqual({ requestedBytes: 1000, sentBytes: 800, savedBytes: 200 });
    expect(problems).toEqual([]);
  },
);

test('omits the savings unless the run without Quarry did the same work', () => {
  for (const others of [[], [methodResult({ name: 'direct', finished: 1 })]])
    expect(loadTestReport(resultOf(methodResult({ sources }), ...others), Infinity, new Map()).saved).toBeNull();
});

test('contains no NaN or Infinity values if no download method ran', () => {
  const report = loadTestReport(resultOf({ name: 'quarry', whyNot: 'no' }), Infinity, new Map());
  expect(JSON.parse(JSON.stringify(report))).toEqual(report);
});

test("a host's time excludes idle time and counts overlapping unshelves once", () => {
  const unshelves = unshelved(3, 3, 2).map((one, n) => ({ ...one, host: 'h0', startedSeconds: [0, 1, 30][n] ?? 0 }));
  const { frames } = loadTestReport(resultOf(methodResult({ unshelves })), Infinity, new Map());
  expect(frames.at(-1)?.hosts).toMatchObject([{ elapsedMs: 6000 }]);
});
