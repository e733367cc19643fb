import type { PeerId } from '@quarry/content';
import { createVirtualClock } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { madeCluster, madeFetches, madeTransfers } from '../../../../console/test/support/made-views.ts';
import {
  createClusterFetches,
  createMemberAsker,
  createMemberWatch,
  figuresFrom,
  transfersFrom,
} from '../../../src/features/console/member-watch.ts';
import type { WatchedMember } from '../../../src/features/console/member-watch.ts';
import { notableFetches } from '../../../src/fetch-records/open-fetch-records.ts';

const figures = { ...madeCluster(1, 1).members[0]?.figures, fetches: 1 };
const [transfer] = madeTransfers(1);

function start(count: number, answer: (peer: string, view: string) => Promise<unknown>) {
  const clock = createVirtualClock();
  const asked: string[] = [];
  const members: WatchedMember[] = Array.from({ length: count }, (_, index) => ({
    peer: `p${index}` as PeerId,
    zone: 'z',
  }));
  let [now, most] = [0, 0];
  const asker = createMemberAsker({
    clock,
    swarm: {
      async askView(peer, view, _, { signal } = {}) {
        asked.push(`${view} ${peer}`);
        most = Math.max(most, (now += 1));
        try {
          return await Promise.race([
            answer(peer, view),
            new Promise<never>((_, reject) => {
              signal?.addEventListener('abort', () => reject(signal.reason));
            }),
          ]);
        } finally {
          now -= 1;
        }
      },
    },
  });
  const watch = createMemberWatch({ clock, members: () => members, asker });
  const own = madeFetches(2).map((fetch) => ({ ...fetch, node: 'me' }));
  const fetches = createClusterFetches({ clock, asker, members: () => members, own: () => own });
  return { clock, watch, fetches, asked, members, most: () => most };
}

test('shows the latest figures of the members, and their downloads', async () => {
  const { clock, watch, asked } = start(4, async (peer, view) =>
    view === 'figures' ? { ...figures, fetches: peer === 'p2' ? 1 : 0 } : [transfer],
  );
  expect(asked).toEqual([]);
  watch.look();
  await clock.advance(10);
  expect(asked.toSorted()).toEqual(['figures p0', 'figures p1', 'figures p2', 'figures p3', 'transfers p2']);
  expect(watch.figuresOf('p0')).toMatchObject({ fetches: 0 });
  expect(watch.figuresOf('p9')).toBeNull();
  expect(watch.transfers()).toMatchObject([{ node: 'p2', zone: 'z', fetch: `p2/${transfer?.fetch}` }]);
});

test('ten pages that are open ask members no more often than one, and nobody asks while nobody looks', async () => {
  const { clock, watch, asked } = start(1, async () => ({ ...figures, fetches: 0 }));
  for (let look = 0; look < 40; look += 1) {
    watch.look();
    await clock.advance(250);
  }
  expect(asked).toHaveLength(2);
  await clock.advance(600_000);
  expect(asked).toHaveLength(2);
  expect(watch.figuresOf('p0')).toBeNull();
});

test('a thousand members are asked some at a time; who is silent or refuses is left alone for a while', async () => {
  const { clock, watch, asked, most } = start(1000, async (peer) => {
    if (peer === 'p5') return await new Promise(() => {});
    if (peer === 'p6') throw new Error('no');
    return { ...figures, fetches: 0 };
  });
  watch.look();
  await clock.advance(4000);
  expect(most()).toBeLessThanOrEqual(16);
  expect(asked).toHaveLength(1000);
  await clock.advance(2000);
  watch.look();
  await clock.advance(10);
  const again = asked.slice(1000);
  expect(again).toHaveLength(998);
  expect(again.some((one) => /p5$|p6$/.test(one) && !/\d\d/.test(one))).toBe(false);
});

test.for([undefined, 'text', [], {}, { ...figures, rssBytes: '1' }, { ...figures, state: 'new' }])(
  '%s are no figures',
  (value) => {
    expect(figuresFrom(value)).toBeNull();
  },
);

test('lists ended downloads of all members, and asks them once for ten callers', async () => {
  const said = madeFetches(40);
  const { clock, fetches, asked } = start(4, async (peer) => {
    if (peer === 'p1' || peer === 'p3') throw new Error('no');
    return said;
  });
  const waiting = { signal: new AbortController().signal };
  const [all] = await Promise.all(Array.from({ length: 10 }, () => fetches(waiting)));
  expect(asked.toSorted()).toEqual(['fetches p0', 'fetches p1', 'fetches p2', 'fetches p3']);
  expect([...new Set(all?.map(({ node }) => node))].toSorted()).toEqual(['me', 'p0', 'p2']);
  const slowest = said.toSorted((a, b) => b.durationMs - a.durationMs)[0]?.fetch;
  expect(all?.filter(({ fetch }) => fetch === slowest).map(({ node }) => node)).toEqual(['p0', 'p2']);
  await clock.advance(5000);
  await fetches(waiting);
  expect(asked).toHaveLength(4);
  await clock.advance(5000);
  await fetches(waiting);
  expect(asked).toHaveLength(6);
});

test('of many fetches those that failed, the slowest and the latest are told, the newest first', () => {
  const all = madeFetches(300);
  const told = notableFetches(all, 30);
  expect(told).toHaveLength(30);
  expect(told.filter(({ isOk }) => !isOk).length).toBeGreaterThanOrEqual(10);
  const slowest = all.toSorted((a, b) => b.durationMs - a.durationMs).slice(0, 10);
  for (const fetch of [...slowest, ...all.slice(0, 5)]) expect(told).toContain(fetch);
  expect(notableFetches(told, 30)).toEqual(told);
});

test('keeps only valid downloads of a member, and lists them under that member', () => {
  const member = { peer: 'me', zone: 'z' };
  expect(transfersFrom('no', member)).toEqual([]);
  const said = [transfer, { ...transfer, node: 'somebody else' }, { ...transfer, bytesBySource: { local: 1 } }, null];
  expect(transfersFrom(said, member).map(({ node }) => node)).toEqual(['me', 'me']);
});
