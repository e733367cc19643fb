import type { PeerId } from '@quarry/content';
import { createMemoryPackStore } from '@quarry/content/memory';
import { createSeededRandom, createVirtualClock, silentLogger } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { createInventory } from '../../src/inventory/inventory.ts';
import { createMemoryHub } from '../memory/memory-network.ts';
import { decodeHavesMessage } from '../../src/protocol/haves-message.ts';
import { topics } from '../../src/protocol/protocols.ts';
import { createLinkPace } from '../../src/scheduler/link-pace.ts';
import { fill, makePack } from '../swarm/memory-world.ts';
import { createScope } from '../../src/scope.ts';

test('unconnected nodes receive changes at reportNow, and not for each piece', async () => {
  const clock = createVirtualClock();
  const random = createSeededRandom(1);
  const hub = createMemoryHub({ clock, random });
  const [own, other] = [hub.join('own' as PeerId), hub.join('other' as PeerId)];
  const heard: string[][] = [];
  other.subscribe(topics.haves, {
    validate: () => 'accept',
    onMessage: ({ bytes }) => void heard.push(decodeHavesMessage(bytes).packs.map(({ pack }) => pack)),
  });
  await Promise.all([own.dial(other.peerId, []), clock.advance(100)]);
  const made = makePack(64, 1);
  const store = createMemoryPackStore();
  const closing = new AbortController();
  const inventory = createInventory(
    {
      ...createScope({ network: own, clock, random, logger: silentLogger }, closing.signal),
      store,
      members: () => 3, // one of them is not connected
      pace: createLinkPace(),
      holders: () => 0,
      isWanted: () => false,
      ban: () => {},
      onHaves: () => {},
      onWants: () => {},
    },
    { role: 'node' },
  );
  inventory.start();
  await clock.advance(60_000);
  heard.length = 0;
  await fill(store, made);
  await clock.advance(1000);
  expect(heard).toEqual([]);
  inventory.reportNow();
  inventory.reportNow();
  await clock.advance(100);
  expect(heard).toEqual([[made.descriptor.id]]);
  closing.abort();
});
