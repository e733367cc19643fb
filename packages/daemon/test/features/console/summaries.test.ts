import type { MemberFigures } from '@quarry/console';
import { createVirtualClock } from '@quarry/runtime';
import { describe, expect, test } from 'vitest';
import { createTransferSummaries } from '../../../src/cluster/transfer-rates.ts';
import type { TransferSummariesDeps } from '../../../src/cluster/transfer-rates.ts';
import { createClusterSummary, rightsOf } from '../../../src/features/console/summaries.ts';

const self = { peer: 'me', host: 'storage-1', zone: 'z', role: 'seeder' } as const;

describe('the cluster', () => {
  const figures = {
    state: 'ok' as MemberFigures['state'],
    version: '1',
    atMs: 0,
    presentBytes: 0,
    maxBytes: 1,
    sentBytesPerSecond: 0,
    receivedBytesPerSecond: 0,
    originBytesPerSecond: 0,
    fetches: 0,
    rssBytes: 1,
  };

  test('a member that disappeared is shown as silent for a while, and a banned one as banned', async () => {
    const clock = createVirtualClock();
    let members = [
      {
        peer: 'a',
        host: '',
        zone: 'z',
        role: 'node' as const,
        addresses: ['/ip4/127.0.0.1/tcp/1', '/ip4/10.0.0.7/tcp/1'],
      },
      { peer: 'b', host: 'compute-2', zone: 'z', role: 'node' as const, addresses: [] },
    ];
    const said: Record<string, MemberFigures> = {};
    let banned: { peer: string; reason: string; sinceMs: number }[] = [];
    const make = createClusterSummary({
      clock,
      self,
      addresses: () => ['/ip4/127.0.0.1/tcp/1'],
      selfFigures: () => figures,
      members: () => members,
      tracker: () => 'me',
      banned: () => banned,
    });
    const summary = () => make({ figures: said, silent: [] });
    const states = (): Record<string, string> =>
      Object.fromEntries(summary().members.map(({ peer, state }) => [peer, state]));
    expect(states()).toEqual({ me: 'ok', a: 'ok', b: 'ok' });
    expect(summary().members.map(({ host }) => host)).toEqual(['storage-1', '10.0.0.7', 'compute-2']);
    said.a = { ...figures, state: 'draining' };
    expect(states()).toMatchObject({ a: 'draining' });
    members = members.slice(0, 1);
    await clock.advance(5000);
    expect(states()).toEqual({ me: 'ok', a: 'draining', b: 'silent' });
    banned = [{ peer: 'a', reason: 'lied', sinceMs: 0 }];
    members = [];
    await clock.advance(1_000_000);
    expect(states()).toEqual({ me: 'ok', a: 'banned' });
    expect(summary().members[1]).toMatchObject({ host: '10.0.0.7', zone: 'z' });
  });
});

describe('fetches', () => {
  test('a fetch under way has the rate of its last seconds, and what is left', async () => {
    const clock = createVirtualClock();
    const bytesBySource = { local: 0, peer: 0, seeder: 0, origin: 0 };
    const fetch = {
      id: 1,
      label: 'image',
      beganAtMs: clock.now(),
      packs: 1,
      wantedBytes: 1000,
      fetchedBytes: 0,
      bytesBySource,
      wireBytes: 0,
      wireBytesBySource: bytesBySource,
    };
    let fetches: ReturnType<TransferSummariesDeps['fetches']> = [fetch, { ...fetch, id: 2, label: undefined }];
    const summaries = createTransferSummaries({ clock, self, fetches: () => fetches });
    expect(summaries()).toMatchObject([{ image: 'image', bytesPerSecond: 0, etaMs: null }]);
    for (let second = 1; second <= 8; second += 1) {
      await clock.advance(1000);
      fetches = [{ ...fetch, fetchedBytes: second <= 4 ? second * 10 : 40 + (second - 4) * 100 }];
      summaries();
    }
    const [summary] = summaries();
    expect(summary?.bytesPerSecond).toBeGreaterThan(80);
    expect(summary?.etaMs).toBeCloseTo((560 * 1000) / (summary?.bytesPerSecond ?? 1), 0);
    fetches = [];
    expect(summaries()).toEqual([]);
  });
});

test('only a token with the role control may change anything in the console', () => {
  const mayControl = (role: 'view' | 'control' | 'public'): boolean =>
    rightsOf({ via: 'console', name: 't', role }).mayControl;
  expect([mayControl('view'), mayControl('control'), mayControl('public')]).toEqual([false, true, false]);
  expect(rightsOf({ via: 'socket', ownerUid: 0, claimedUser: undefined })).toEqual({
    caller: 'uid 0',
    mayControl: true,
  });
});
