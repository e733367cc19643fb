import { expect, test } from 'vitest';
import { createFetchCluster, wholePack } from './support/fetch-cluster.ts';
import { watch } from './support/watch-fetch.ts';

async function startFetch({ isSeeded = false, hasOrigin = false }) {
  const cluster = createFetchCluster();
  await cluster.start('s', { role: 'seeder', isFull: isSeeded });
  const node = await cluster.start('a');
  await cluster.clock.advance(4000);
  const seen = { reports: 0 };
  const onNoSource = (): void => void (seen.reports += 1);
  const origin = hasOrigin ? cluster.originFor(node) : undefined;
  return { ...cluster, node, seen, fetch: watch(node.fetcher.fetch(wholePack, { origin, onNoSource })) };
}

test('calls onNoSource repeatedly until every segment has been assigned a source', async () => {
  const { clock, start, node, seen, fetch } = await startFetch({});
  await clock.advance(5000);
  seen.reports = 0;
  await clock.advance(2000);
  expect(seen.reports).toBe(8);
  (await start('h', { isFull: true })).sends = 1000;
  for (let tick = 0; tick < 160 && node.fetcher.stats().unavailableSegments > 0; tick += 1) await clock.advance(250);
  seen.reports = 0;
  expect(fetch.state).toBe('running');
  await clock.advance(40_000);
  expect([fetch.state, seen.reports]).toEqual(['done', 0]);
});

test.for([{ isSeeded: true }, { hasOrigin: true }])(
  'does not call onNoSource if a source exists: %j',
  async (sources) => {
    const { clock, seen, fetch } = await startFetch(sources);
    await clock.advance(20_000);
    expect([fetch.state, seen.reports]).toEqual(['done', 0]);
  },
);
