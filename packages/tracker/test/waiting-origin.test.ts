import { packId } from '@quarry/content';
import type { OriginSource, PackId, PeerId } from '@quarry/content';
import { expect, test } from 'vitest';
import { createScheduler, segmentChannel } from '../src/decisions.ts';
import { createFetchCluster, pack, wholePack } from './support/fetch-cluster.ts';
import { chunksFrom, watch } from './support/watch-fetch.ts';

test('does not queue a fetch from a seeder behind origin reads that are waiting for quota', async () => {
  const { start, clock } = createFetchCluster();
  const [seeder, host] = [await start('s', { role: 'seeder' }), await start('a')];
  for (const piece of [30, 31]) await seeder.cache.writePiece(pack.piece(piece, 15));
  await clock.advance(4000);
  const origin: OriginSource = { fill: (_pack, _chunks, options) => clock.sleep(1e9, options) };
  watch(host.fetcher.fetch(chunksFrom(0, 112), { origin }));
  await clock.advance(1000);
  const fetch = watch(host.fetcher.fetch(chunksFrom(120, 8)));
  await clock.advance(5000);
  expect(fetch.state).toBe('done');
});

test('times out a fetch without a source, but not fetches queued behind others on the same host', async () => {
  const { start, clock } = createFetchCluster();
  const [seeder, host] = [await start('s', { role: 'seeder' }), await start('a')];
  for (let piece = 0; piece < 30; piece += 1) await seeder.cache.writePiece(pack.piece(piece, 15));
  seeder.sends = 12_000;
  await clock.advance(4000);
  const queued = new Set<number>();
  const fetches = Array.from({ length: 16 }, (_, i) =>
    watch(host.fetcher.fetch(chunksFrom(8 * i, 8), { onQueued: () => void queued.add(i) })),
  );
  await clock.advance(210_000);
  expect(fetches.slice(0, 15).map(({ state }) => state)).toEqual(Array.from({ length: 15 }, () => 'done'));
  expect(queued.size).toBeGreaterThan(8);
  expect(fetches[15]?.state).toContain('without progress');
});

test("does not assign one fetch's origin to chunks that only another fetch needs", async () => {
  const { start, clock, networks, originFor } = createFetchCluster();
  await start('s', { role: 'seeder' });
  const { fetcher, cache } = await start('a');
  await clock.advance(4000);
  let messages = 0;
  networks.onSend = (from) => void (messages += Number(from === 'a'));
  watch(fetcher.fetch(chunksFrom(0, 120), { origin: originFor({ cache }) }));
  watch(fetcher.fetch(chunksFrom(120, 8)));
  await clock.advance(5000);
  expect(messages).toBeLessThan(100);
});

test('serves a download at any queue position behind a large one that waits for a paused origin or seeder', () => {
  const cases = [
    { waitsFor: 'origin', holder: 'node' },
    { waitsFor: 'origin', holder: 'seeder' },
    { waitsFor: 'seeder', holder: 'node' },
  ];
  const segments = Array.from({ length: 32 }, (_, segment) => segment);
  const need = { segments, shares: segments.map(() => 255), segmentBytes: 2 ** 19, hasOrigin: true, urgent: [] };
  const nothing = { ended: [], holdings: [], needs: [], progress: [] };
  const packs = Array.from({ length: 100 }, (_, at) => packId(String(at).padStart(64, '0')));
  for (const { waitsFor, holder } of cases)
    for (const later of [7, 8, 40, 99].map((at) => packs[at] as PackId)) {
      const scheduler = createScheduler();
      const hold = (peer: string, pack: PackId): void =>
        scheduler.update(peer as PeerId, { ...nothing, holdings: [{ pack, whole: segments, partial: [] }] }, 0);
      for (const peer of ['reader', 'node', 'seeder'] as PeerId[])
        scheduler.join({ peer, zone: '', isSeeder: peer === 'seeder' }, 0);
      for (const each of packs) hold(each === later ? holder : waitsFor, each);
      scheduler.update('reader' as PeerId, { ...nothing, needs: packs.map((each) => ({ pack: each, ...need })) }, 0);
      const { assigned } = scheduler.decide(0, { isSettling: false }).get('reader' as PeerId) ?? {};
      expect(assigned).toContainEqual(expect.objectContaining({ pack: later, source: holder }));
    }
});

test('does not penalize the holder or read from the origin when one fetch replaces another', async () => {
  for (let stopMs = 1; stopMs < 30; stopMs += 1) {
    const { start, clock, origin, originFor } = createFetchCluster();
    const [, , host] = [await start('s', { role: 'seeder' }), await start('a', { isFull: true }), await start('b')];
    await clock.advance(4000);
    const first = new AbortController();
    watch(host.fetcher.fetch(wholePack, first));
    await clock.advance(130);
    host.stopMs = stopMs;
    first.abort(new Error('the image was found'));
    const second = host.fetcher.fetch(wholePack, { origin: originFor(host) });
    await clock.advance(10_000);
    await second;
    expect(origin.pieces).toBe(0);
  }
});

test.each([
  ['seeder', true],
  ['node', false],
] as const)(
  'honors prolonged reports that an image is spreading only from a seeder (tracker is a %s: %s)',
  async (role, isTrustedHost) => {
    const { add, start, clock } = createFetchCluster();
    const attacker = add('a', { role });
    const notice = { cancelled: [], assigned: [], unavailable: [], isSpreading: true };
    attacker.tracker.serve(segmentChannel, (context) => ({
      update() {},
      tick: () => context.send('b' as PeerId, notice),
    }));
    attacker.start();
    const { fetcher } = await start('b', { bootstrap: [attacker.peer] });
    await clock.advance(4000);
    let lastMs = 0;
    watch(fetcher.fetch(chunksFrom(0, 8), { onSpread: () => void (lastMs = clock.now()) }));
    await clock.advance(20_000);
    expect(lastMs).toBeGreaterThan(4000);
    expect(lastMs > 10_000).toBe(isTrustedHost);
  },
);
