import type { MemberStats } from '@quarry/summaries';
import { createVirtualClock } from '@quarry/runtime';
import { describe, expect, test } from 'vitest';
import { createClusterSummary, permissionsOf } from '../../../src/features/console/summaries.ts';

const self = { peer: 'me', host: 'storage-1', zone: 'z', role: 'seeder' } as const;

describe('cluster summary', () => {
  const stats = {
    state: 'ok' as MemberStats['state'],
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

  test('shows a disconnected member as silent for a limited time, and a banned member as banned', async () => {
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
    const reported: Record<string, MemberStats> = {};
    let banned: { peer: string; reason: string; sinceMs: number }[] = [];
    const make = createClusterSummary({
      clock,
      self,
      addresses: () => ['/ip4/127.0.0.1/tcp/1'],
      selfStats: () => stats,
      members: () => members,
      tracker: () => 'me',
      banned: () => banned,
      removed: new Set(),
    });
    const summary = () => make({ stats: reported, silent: [] });
    const states = (): Record<string, string> =>
      Object.fromEntries(summary().members.map(({ peer, state }) => [peer, state]));
    expect(states()).toEqual({ me: 'ok', a: 'ok', b: 'ok' });
    expect(summary().members.map(({ host }) => host)).toEqual(['storage-1', '10.0.0.7', 'compute-2']);
    reported.a = { ...stats, state: 'draining' };
    expect(states()).toMatchObject({ a: 'draining' });
    members = members.slice(0, 1);
    await clock.advance(5000);
    expect(states()).toEqual({ me: 'ok', a: 'draining', b: 'silent' });
    banned = [{ peer: 'a', reason: 'sent corrupt data', sinceMs: 0 }];
    members = [];
    await clock.advance(1_000_000);
    expect(states()).toEqual({ me: 'ok', a: 'banned' });
    expect(summary().members[1]).toMatchObject({ host: '10.0.0.7', zone: 'z' });
  });
});

test('only a token with the control role can make changes in the console', () => {
  const mayControl = (role: 'read' | 'control' | 'public'): boolean =>
    permissionsOf({ via: 'console', name: 't', role }).mayControl;
  expect([mayControl('read'), mayControl('control'), mayControl('public')]).toEqual([false, true, false]);
  expect(permissionsOf({ via: 'socket', ownerUid: 0, claimedUser: undefined })).toEqual({
    caller: 'uid 0',
    mayControl: true,
  });
});
