import { expect, test } from 'vitest';
import { othersAtSameHost } from '../../src/operator/live-routes.ts';
import { memberOf } from '../support/member.ts';

test('other peer ids at the address of a banned host are found, but not on loopback, and no trusted seeder', () => {
  const hosts: Record<string, string> = { spare: '192.0.2.1', honest: '192.0.2.2', local: '127.0.0.1' };
  const banned = [
    { peer: 'broken', reason: 'broken into', host: '192.0.2.1', sinceMs: 0 },
    { peer: 'away', reason: 'not connected then', sinceMs: 0 },
    { peer: 'other process', reason: 'test', host: '127.0.0.1', sinceMs: 0 },
  ];
  const members = ['spare', 'honest', 'local', 'tracker'].map((peer) => ({
    ...memberOf(peer),
    seenAt: hosts[peer] ?? '',
  }));
  const found = othersAtSameHost(banned, [...members, { ...memberOf('seeder', 'a', 'seeder'), seenAt: '192.0.2.1' }]);
  expect(found).toEqual([{ peer: 'spare', reason: 'it has the same address as the banned host broken' }]);
});
