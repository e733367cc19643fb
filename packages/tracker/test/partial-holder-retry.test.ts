import { expect, test } from 'vitest';
import { createFetchCluster, pack } from './support/fetch-cluster.ts';
import { chunksFrom, watch } from './support/watch-fetch.ts';

test('retries a partial holder after it receives more of the segment', async () => {
  const { start, clock, originFor } = createFetchCluster();
  await start('s', { role: 'seeder' });
  const [holder, host] = [await start('a'), await start('b')];
  await holder.cache.writePiece(pack.piece(0, 1));
  await clock.advance(4000);
  const fetch = watch(host.fetcher.fetch(chunksFrom(4, 2)));
  await clock.advance(4000);
  watch(holder.fetcher.fetch(chunksFrom(4, 2), { origin: originFor(holder) }));
  await clock.advance(5000);
  expect(fetch.state).toBe('done');
});
