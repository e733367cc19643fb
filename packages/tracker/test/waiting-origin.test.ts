import { packId } from '@quarry/content';
import type { PackId, PeerId } from '@quarry/content';
import { expect, test } from 'vitest';
import { createScheduler, segmentChannel } from '../src/decisions.ts';
import { createFetchCluster, pack } from './support/fetch-cluster.ts';
import { chunksFrom, watch } from './support/watch-fetch.ts';

test('a fetch from a seeder does not wait behind reads of the origin that wait for the limit', async () => {
  const { start, clock, originSource } = createFetchCluster();
  const [seeder, host] = [await start('s', { role: 'seeder' }), await start('a')];
  for (const piece of [30, 31]) await seeder.store.writePiece(pack.piece(piece, 15));
  await clock.advance(4000);
  const origin: typeof originSource = {
    ...originSource,
    async *readPieces(id, wants, options) {
      await clock.sleep(1e9, options);
      yield* originSource.readPieces(id, wants, options);
    },
  };
  watch(host.fetcher.fetch(chunksFrom(0, 112), { origin }));
  await clock.advance(1000);
  const fetch = watch(host.fetcher.fetch(chunksFrom(120, 8)));
  await clock.advance(5000);
  expect(fetch.state).toBe('done');
});

test('a fetch with an origin does not make the tracker ask that origin for the chunks of another fetch', async () => {
  const { start, clock, networks, originSource } = createFetchCluster();
  await start('s', { role: 'seeder' });
  const { fetcher } = await start('a');
  await clock.advance(4000);
  let messages = 0;
  networks.onSend = (from) => void (messages += Number(from === 'a'));
  watch(fetcher.fetch(chunksFrom(0, 120), { origin: originSource }));
  watch(fetcher.fetch(chunksFrom(120, 8)));
  await clock.advance(5000);
  expect(messages).toBeLessThan(100);
});

test('a later download is served while a large one waits for a paused origin', () => {
  const scheduler = createScheduler();
  const [host, holder] = ['a', 'b'] as [PeerId, PeerId];
  for (const peer of [host, holder]) scheduler.join({ peer, zone: '', machine: peer, isSeeder: false }, 0);
  const segments = Array.from({ length: 32 }, (_, segment) => segment);
  const packs = Array.from({ length: 9 }, (_, at) => packId(String(at).repeat(64)));
  const later = packs.at(-1) as PackId;
  const need = { segments, shares: segments.map(() => 255), segmentBytes: 2 ** 19, hasOrigin: true };
  const nothing = { ended: [], holdings: [], needs: [], progress: [] };
  scheduler.update(holder, { ...nothing, holdings: [{ pack: later, whole: segments, partial: [] }] }, 0);
  scheduler.update(host, { ...nothing, needs: packs.map((each) => ({ pack: each, ...need })) }, 0);
  const assigned = [0, 250, 1250, 1500].flatMap(
    (ms) => scheduler.decide(ms, { isSettling: false }).get(host)?.assigned ?? [],
  );
  expect(assigned.map(({ source }) => source)).toContain(holder);
});

test.each([
  ['seeder', true],
  ['node', false],
] as const)('a %s as the tracker can claim for long that an image spreads: %s', async (role, isBelieved) => {
  const { add, start, clock } = createFetchCluster();
  const liar = add('a', { role });
  const notice = { cancelled: [], assigned: [], unavailable: [], isSpreading: true };
  liar.tracker.serve(segmentChannel, (context) => ({ update() {}, tick: () => context.send('b' as PeerId, notice) }));
  liar.start();
  const { fetcher } = await start('b', { bootstrap: [liar.peer] });
  await clock.advance(4000);
  let lastMs = 0;
  watch(fetcher.fetch(chunksFrom(0, 8), { onSpread: () => void (lastMs = clock.now()) }));
  await clock.advance(20_000);
  expect(lastMs).toBeGreaterThan(4000);
  expect(lastMs > 10_000).toBe(isBelieved);
});
