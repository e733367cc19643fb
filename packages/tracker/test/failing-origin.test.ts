import { expect, test } from 'vitest';
import { createFetchCluster, wholePack } from './support/fetch-cluster.ts';
import { watch } from './support/watch-fetch.ts';

test('fails a fetch whose origin keeps failing, without flooding the tracker', async () => {
  const { start, clock, networks } = createFetchCluster();
  await start('s', { role: 'seeder' });
  const host = await start('a');
  await clock.advance(4000);
  let messages = 0;
  networks.onSend = (from) => void (from === 'a' && (messages += 1));
  const fetch = watch(
    host.fetcher.fetch(wholePack, { origin: { fill: () => Promise.reject(new Error('Glance is down')) } }),
  );
  await clock.advance(70_000);
  expect(messages).toBeLessThan(500);
  expect(fetch.state).toMatch('Gave up');
});
