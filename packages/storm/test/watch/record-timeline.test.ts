import { createVirtualClock } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { recordTimeline } from '../../src/watch/record-timeline.ts';

test.for(['hangs', 'fails'])('bounds the number of samples in a long storm, even if the seeder %s', async (fault) => {
  const clock = createVirtualClock();
  const over = new AbortController();
  const recording = recordTimeline(
    {
      clock,
      readStoreBytes: async () => 500 + clock.now(),
      async readOverview(options) {
        await clock.sleep(fault === 'hangs' ? 1e9 : 0, options);
        throw new Error('the seeder is down');
      },
    },
    clock.now(),
    over,
  );
  await clock.advance(600_000);
  over.abort();
  const { points, frames } = await recording;
  expect(frames).toEqual([]);
  expect(points.length).toBeLessThanOrEqual(180);
  expect(points.at(-1)?.atMs).toBeGreaterThan(590_000);
  expect(points.filter(({ atMs, bytes }) => atMs !== bytes)).toEqual([]);
});
