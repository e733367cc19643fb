import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { decideMiss, type MissDecision, type MissFacts } from '../../src/misses/decide-miss.ts';

const GB = 1e9;
const MINUTE_MS = 60_000;

/** One host downloads a private image that nothing has cached, and the seeder is idle. */
const lone: MissFacts = {
  imageBytes: 20 * GB,
  isPublic: false,
  isOffered: false,
  isBeingRead: false,
  hasWaiters: false,
  waitedMs: 700,
  sinceOtherHostMs: Infinity,
  directDownloads: 0,
  prepareWithinMs: undefined,
  sinceOtherUnshelveMs: Infinity,
  aheadBytes: 20 * GB,
  seederBytesPerSecond: undefined,
  limitBytesPerSecond: Infinity,
  recentDownloads: 1,
};
const unshelve = { prepareWithinMs: 30 * MINUTE_MS };
const admitted = { ...unshelve, hasWaiters: true, isBeingRead: true };
const behindLarge = { isOffered: true, imageBytes: GB, aheadBytes: 1000 * GB, seederBytesPerSecond: GB / 2 };

test.for<[MissDecision, string, Partial<MissFacts>]>([
  ['stream', 'a lone download', {}],
  ['stream', 'a download that has just arrived', { waitedMs: 0 }],
  ['wait', 'an offered image', { isOffered: true, waitedMs: 0 }],
  ['wait', 'a public image', { isPublic: true, waitedMs: 0 }],
  ['wait', 'an image that the seeder is reading', { isBeingRead: true }],
  ['wait', 'an image that a prefetch is waiting for', { hasWaiters: true }],
  ['wait', 'a second host within a minute', { sinceOtherHostMs: 59_000, directDownloads: 1 }],
  ['stream-and-seed', 'a second host minutes later', { sinceOtherHostMs: 5 * MINUTE_MS, directDownloads: 1 }],
  ['stream', 'the same host again', { directDownloads: 1 }],
  ['wait', 'the third download', { directDownloads: 2 }],

  ['wait', 'a lone unshelve', unshelve],
  ['defer', 'an unshelve that has just arrived', { ...unshelve, waitedMs: 0 }],
  ['defer', 'an unshelve whose token lifetime is still a guess', { prepareWithinMs: 0, waitedMs: 0 }],
  ['stream', 'a mass unshelve', { ...unshelve, sinceOtherUnshelveMs: 2000, waitedMs: 0 }],
  ['stream', 'an unshelve whose token expires soon', { prepareWithinMs: 3 * MINUTE_MS }],
  ['stream', 'an unshelve of a huge snapshot', { ...unshelve, imageBytes: 1000 * GB, aheadBytes: 1000 * GB }],
  ['stream', 'an unshelve under a low rate limit', { ...unshelve, limitBytesPerSecond: 10e6 }],
  ['stream', 'an unshelve while reads are paused', { ...unshelve, limitBytesPerSecond: 0 }],
  ['stream', 'a retried mass unshelve', { ...unshelve, sinceOtherUnshelveMs: 0, sinceOtherHostMs: 5 * MINUTE_MS }],
  ['wait', 'a waiting unshelve when a mass unshelve starts', { ...admitted, sinceOtherUnshelveMs: 0 }],
  ['stream', 'a waiting unshelve whose read is too slow', { ...admitted, seederBytesPerSecond: 10e6 }],
  ['wait', 'a slow read that other hosts share', { ...admitted, seederBytesPerSecond: 10e6, sinceOtherHostMs: 0 }],

  ['overloaded', 'a small image behind a very large one', behindLarge],
  ['overloaded', 'two small images behind a very large one', { ...behindLarge, recentDownloads: 2 }],
  ['wait', 'a backlog of unknown duration', { ...behindLarge, seederBytesPerSecond: undefined }],
  ['wait', 'a backlog once the read has started', { ...behindLarge, isBeingRead: true }],
  ['wait', 'a backlog under a low rate limit', { ...behindLarge, limitBytesPerSecond: 2e6 }],
  ['wait', 'a backlog while reads are paused', { ...behindLarge, limitBytesPerSecond: 0 }],
  ['wait', 'a backlog ahead of a large image', { ...behindLarge, imageBytes: 500 * GB }],
  ['wait', 'a backlog shared by many downloads', { ...behindLarge, recentDownloads: 100 }],
])('decides %s for %s', ([decision, , facts]) => {
  expect(decideMiss({ ...lone, ...facts })).toBe(decision);
});

test('a mass unshelve of offered snapshots always waits, regardless of queue position and seeder speed', async () => {
  const anyStorm = fc.record({
    recentDownloads: fc.integer({ min: 2, max: 300 }),
    imageBytes: fc.integer({ min: 1, max: 2 * GB }),
    seederBytesPerSecond: fc.integer({ min: 1, max: GB }),
  });
  const property = fc.property(anyStorm, fc.nat(), (storm, place) => {
    const aheadBytes = 2 * storm.imageBytes * (1 + (place % storm.recentDownloads));
    expect(decideMiss({ ...lone, ...unshelve, ...storm, aheadBytes, isOffered: true })).toBe('wait');
  });
  await fc.assert(property);
});
