import fc from 'fast-check';
import { expect, test } from 'vitest';
import { decideWait, type WaitInputs } from '../src/images/decide-wait.ts';

const GB = 1e9;
const behindLarge: WaitInputs = {
  imageBytes: GB,
  aheadBytes: 1000 * GB,
  seederBytesPerSecond: GB / 2,
  limitBytesPerSecond: Infinity,
};

test('does not wait for the seeder when a small image is queued behind a very large one', () => {
  expect(decideWait(behindLarge)).toBe('leave');
  expect(decideWait({ ...behindLarge, waitingDownloads: 2 })).toBe('leave');
});

test.for([
  { storeBytes: 1 },
  { limitBytesPerSecond: 2e6 },
  { limitBytesPerSecond: 0 },
  { imageBytes: 500 * GB },
  { waitingDownloads: 100 },
  { aheadBytes: undefined },
])('waits for the seeder despite a long backlog if the inputs include %j', (facts) => {
  expect(decideWait({ ...behindLarge, ...facts })).toBe('wait');
});

test('always waits for the seeder during a mass unshelve, regardless of queue position and seeder speed', () => {
  const anyStorm = fc.record({
    waitingDownloads: fc.integer({ min: 2, max: 300 }),
    imageBytes: fc.integer({ min: 1, max: 2 * GB }),
    seederBytesPerSecond: fc.integer({ min: 1, max: GB }),
  });
  const property = fc.property(anyStorm, fc.nat(), (storm, place) => {
    const aheadBytes = 2 * storm.imageBytes * (1 + (place % storm.waitingDownloads));
    expect(decideWait({ ...behindLarge, ...storm, aheadBytes })).toBe('wait');
  });
  fc.assert(property);
});
