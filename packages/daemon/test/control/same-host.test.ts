import { expect, test } from 'vitest';
import { othersAtSameHost } from '../../src/operator/live-routes.ts';

test('other peer ids at the address of a banned host are found, but not on loopback', () => {
  const hosts: Record<string, string> = { spare: '192.0.2.1', honest: '192.0.2.2', local: '127.0.0.1' };
  const banned = [
    { peer: 'broken', reason: 'broken into', host: '192.0.2.1', sinceMs: 0 },
    { peer: 'away', reason: 'not connected then', sinceMs: 0 },
    { peer: 'other process', reason: 'test', host: '127.0.0.1', sinceMs: 0 },
  ];
  const found = othersAtSameHost(banned, ['spare', 'honest', 'local', 'unknown'], (peer) => hosts[peer]);
  expect(found).toEqual([{ peer: 'spare', reason: 'it has the same address as the banned host broken' }]);
});
