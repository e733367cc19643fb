import type { PeerId } from '@quarry/content';
import { createSeededRandom, createVirtualClock } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { createMemoryHub } from '../memory/memory-network.ts';
import { createMemberGossip } from '../../src/membership/member-gossip.ts';

const [self, member, newcomer, stranger] = ['self', 'member', 'newcomer', 'stranger'] as PeerId[] as [
  PeerId,
  PeerId,
  PeerId,
  PeerId,
];

function listen() {
  const clock = createVirtualClock();
  const network = createMemoryHub({ clock, random: createSeededRandom(1) }).join(self);
  const members = new Set([member]);
  const gossip = createMemberGossip({ network, clock, isMember: (peer) => members.has(peer) });
  const received: PeerId[] = [];
  const unsubscribe = gossip.network.subscribe('topic', {
    validate: ({ bytes }) => (bytes[0] === 0 ? 'accept' : 'reject'),
    onMessage: ({ author }) => void received.push(author),
  });
  let count = 0;
  const send = (author: PeerId, byteLength = 1): void =>
    network.wire.gossip('topic', { id: `${(count += 1)}`, author, bytes: new Uint8Array(byteLength) }, author);
  return { clock, members, gossip, received, send, unsubscribe };
}

test('messages of a new node are received when it has become a member, and those of others never', () => {
  const { members, gossip, received, send } = listen();
  for (const author of [stranger, newcomer, member]) send(author);
  expect(received).toEqual([member]);
  members.add(newcomer);
  gossip.membersChanged();
  gossip.membersChanged();
  expect(received).toEqual([member, newcomer]);
});

test('messages of unknown authors wait for a limited time, and take limited memory', async () => {
  const { clock, members, gossip, received, send } = listen();
  send(newcomer);
  await clock.advance(31_000);
  for (let i = 0; i < 100; i += 1) send(stranger, 1024 * 1024);
  members.add(newcomer).add(stranger);
  gossip.membersChanged();
  expect(received).toEqual(Array.from({ length: 7 }, () => stranger));
});
