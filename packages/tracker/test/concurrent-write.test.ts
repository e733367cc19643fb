import { expect, test } from 'vitest';
import { createFetchCluster, pack } from './support/fetch-cluster.ts';
import { chunksFrom, watch } from './support/watch-fetch.ts';

test('completes a fetch when something else writes the segments of its stalled streams', async () => {
  const { start, clock } = createFetchCluster();
  await start('s', { role: 'seeder' });
  const host = await start('a');
  (await start('x', { isFull: true })).sends = 1e9;
  await clock.advance(4000);
  const fetch = watch(host.fetcher.fetch(chunksFrom(0, 16)));
  await clock.advance(500);
  for (const piece of pack.pieces()) await host.cache.writePiece(piece);
  await clock.advance(10_000);
  expect([fetch.state, host.fetcher.stats().streams]).toEqual(['done', 0]);
});
