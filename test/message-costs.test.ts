// Counts the network messages per download. The real host and tracker code runs on a virtual clock, so the counts do
// not depend on the machine's speed. If a change saves messages, lower the expected counts.
import { describe, expect, test } from 'vitest';
import { createImageWorld, give, imageOf, partsOf, resolve } from '../packages/download/test/images/image-world.ts';
import { createFetchCluster, wholePack } from '../packages/tracker/test/support/fetch-cluster.ts';
import type { MemoryNetworks } from '../packages/tracker/test/support/memory-network.ts';

/** The counts vary slightly with the order in which the same decisions are made. */
const TOLERANCE = 0.05;
const PEER_IDS = 'ABCDEFGHJKLMNPQRSTUV';
const SETTLE_MS = 4000;
const FETCH_MS = 10_000;

/** Starts counting messages, including empty heartbeats. Returns a function that reports the count so far. */
function countMessages(networks: MemoryNetworks): () => number {
  let messages = 0;
  networks.onSend = () => void (messages += 1);
  return () => messages;
}

function expectAbout(counted: number, expected: number): void {
  expect(counted).toBeLessThanOrEqual(expected * (1 + TOLERANCE));
  expect(counted).toBeGreaterThanOrEqual(expected * (1 - TOLERANCE));
}

describe('messages per host', () => {
  test.for([
    { hosts: 1, isPrivate: false, messages: 14 },
    { hosts: 1, isPrivate: true, messages: 16 },
    { hosts: 40, isPrivate: false, messages: 14 },
  ])("each of $hosts hosts needs $messages messages to find an image's chunks (private: $isPrivate)", async (row) => {
    const world = createImageWorld();
    const seeder = await world.add('seeder');
    const nodes = await world.addNodes(row.hosts);
    const image = imageOf('debian', { packs: 4, isPrivate: row.isPrivate });
    await give(seeder, image);
    await world.settle();
    const count = countMessages(world.networks);
    const found = await world.run(Promise.all(nodes.map((node) => resolve(node, image))));
    expect(found).toEqual(nodes.map(() => partsOf(image)));
    expectAbout(count() / row.hosts, row.messages);
  });

  test.for([
    { hosts: 1, messages: 34 },
    { hosts: 20, messages: 35 },
  ])(
    'each of $hosts hosts exchanges $messages messages with the tracker to download 16 segments',
    async ({ hosts, messages }) => {
      const cluster = createFetchCluster();
      await cluster.start('seeder', { role: 'seeder', isFull: true });
      const nodes = await Promise.all(Array.from(PEER_IDS.slice(0, hosts), (name) => cluster.start(name)));
      await cluster.clock.advance(SETTLE_MS);
      const count = countMessages(cluster.networks);
      const counted = Promise.all(nodes.map(({ fetcher }) => fetcher.fetch(wholePack))).then(count);
      await cluster.clock.advance(FETCH_MS);
      expect(nodes.every((node) => cluster.isComplete(node))).toBe(true);
      expectAbout((await counted) / hosts, messages);
    },
  );
});
