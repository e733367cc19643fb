import type { PeerId } from '@quarry/content';
import { expect, test } from 'vitest';
import { createPresentPeers } from '../../src/membership/admission.ts';
import { shortPeerName } from '../../src/protocol/member-messages.ts';

const peers = Array.from({ length: 40 }, (_, i) => `peer-${i}` as PeerId);

test('a host that connects with many identities counts as four members, also if it changes them', () => {
  const present = createPresentPeers();
  const connect = (nowMs: number): void => peers.forEach((peer) => present.add(peer, '192.0.2.1', nowMs));
  const counted = (): readonly PeerId[] => peers.filter((peer) => present.has(peer));
  connect(0);
  expect(counted()).toEqual(peers.slice(0, 4));
  expect(peers.filter((peer) => present.hasName(shortPeerName(peer)))).toEqual(counted());
  for (const peer of peers.slice(0, 4)) present.remove(peer, 1000);
  expect(counted()).toEqual([]);
  peers.slice(4).forEach((peer) => present.add(peer, '192.0.2.1', 600_000));
  expect(counted()).toEqual([]);
  connect(600_000);
  expect(counted()).toEqual(peers.slice(0, 4));
  for (const peer of peers) present.remove(peer, 700_000);
  peers.slice(4).forEach((peer) => present.add(peer, '192.0.2.1', 1_300_000));
  expect(counted()).toEqual(peers.slice(4, 8));
  present.add('another host' as PeerId, '192.0.2.2', 1_300_000);
  expect(present.has('another host' as PeerId)).toBe(true);
});

test.for([['127.0.0.1'], ['::1'], [undefined]])('peers at %s all count', ([host]) => {
  const present = createPresentPeers();
  for (const peer of peers) present.add(peer, host, 0);
  expect(peers.every((peer) => present.has(peer))).toBe(true);
});
