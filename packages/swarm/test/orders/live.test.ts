// What an operator does works within a second: measured in virtual time.
import type { PeerId, PieceSource, SourceKind } from '@quarry/content';
import { afterEach, expect, test } from 'vitest';
import { isSameKey } from '../../src/images/record-index.ts';
import { createPrivateWorld, signerOf } from '../images/private-world.ts';
import { contentOf, createMemoryWorld, makePack, totalBytes, wantAll } from '../swarm/memory-world.ts';

let world: { close(): Promise<void> };
afterEach(() => world.close());

const image = makePack(1024, 1); // 256 pieces of 4 chunks
const unique = totalBytes([image]);

test('a paused seeder gives nothing, no node turns to Glance because of that, and all finish when it continues', async () => {
  const cluster = createMemoryWorld(31);
  world = cluster;
  const seeder = await cluster.add('seeder', { options: { role: 'seeder' }, holds: [image] });
  const nodes = [];
  for (let i = 0; i < 4; i += 1) nodes.push(await cluster.add(`node-${i}`, { bootstrap: [seeder], knows: [image] }));
  await cluster.clock.advance(3000);
  let readsOfGlance = 0;
  const glance: PieceSource = {
    kind: 'origin' as SourceKind,
    covers: () => true,
    // oxlint-disable-next-line require-yield -- that it is read at all is the failure
    async *readPieces() {
      readsOfGlance += 1;
      throw new Error('Glance was asked');
    },
  };
  const sent = (): number => seeder.swarm.figures().sentBytes;
  const fetches = nodes.map((node) => node.swarm.fetch(wantAll([image]), { lastResort: glance }));
  while (sent() < 0.3 * unique) await cluster.clock.advance(5);
  seeder.swarm.setPaused(true);
  await cluster.clock.advance(1000);
  const atPause = sent();
  expect(atPause).toBeLessThan(unique);
  await cluster.clock.advance(40_000); // longer than a seeder that gives nothing is otherwise waited for
  expect(sent()).toBe(atPause);
  expect(readsOfGlance).toBe(0);
  seeder.swarm.setPaused(false);
  await cluster.clock.advance(1000);
  expect(sent()).toBeGreaterThan(atPause);
  await cluster.until(Promise.all(fetches), 30_000);
  for (const node of nodes) expect(Buffer.compare(await contentOf(node.store, image), image.bytes)).toBe(0);
  expect(sent()).toBeLessThan(1.05 * unique);
});

test('a seeder that was paused before it started gives nothing either', async () => {
  const cluster = createMemoryWorld(32);
  world = cluster;
  const seeder = await cluster.add('seeder', { options: { role: 'seeder' }, holds: [image] });
  seeder.swarm.setPaused(true);
  const node = await cluster.add('node', { bootstrap: [seeder], knows: [image] });
  await cluster.clock.advance(3000);
  const fetching = node.swarm.fetch(wantAll([image]));
  await cluster.clock.advance(5000);
  expect(seeder.swarm.figures().sentBytes).toBe(0);
  seeder.swarm.setPaused(false);
  await cluster.until(fetching, 30_000);
});

test('all nodes disconnect a banned peer within a second, and accept it again when the ban ends', async () => {
  const cluster = createPrivateWorld(33);
  world = cluster;
  const trusted = signerOf(7).publicKey;
  const add = async (seed: number, bootstrap: Parameters<typeof cluster.add>[0] = {}) => {
    const late: { swarm?: { ban(peer: PeerId, reason: string): void; unban(peer: PeerId): void } } = {};
    const member = await cluster.add({
      seed,
      ...bootstrap,
      handlers: {
        trustsOrders: (key) => isSameKey(key, trusted),
        onOrder: async ({ word }) => {
          if (word.kind === 'ban') late.swarm?.ban(word.peer, word.reason);
          if (word.kind === 'unban') late.swarm?.unban(word.peer);
        },
      },
    });
    late.swarm = member.swarm;
    return member;
  };
  const operator = await add(7);
  const members = [await add(71, { bootstrap: [operator] }), await add(72, { bootstrap: [operator] })];
  const liar = await cluster.add({ seed: 73, bootstrap: [operator] });
  await cluster.clock.advance(5000);
  for (const { network } of [operator, ...members]) expect(network.peers()).toContain(liar.peer);
  const banning = operator.swarm.issueOrder({ kind: 'ban', peer: liar.peer, reason: 'its disk lies' });
  await cluster.clock.advance(1000);
  for (const { network } of [operator, ...members]) expect(network.peers()).not.toContain(liar.peer);
  expect(liar.network.peers()).toEqual([]);
  await cluster.until(banning, 5000);
  expect(await banning).toMatchObject({ taken: expect.arrayContaining(members.map(({ peer }) => peer)), notTaken: [] });
  await cluster.until(operator.swarm.issueOrder({ kind: 'unban', peer: liar.peer }), 5000);
  await cluster.until(liar.network.dial(operator.peer, []), 5000);
  await cluster.clock.advance(60_000);
  for (const { network } of [operator, ...members]) expect(network.peers()).toContain(liar.peer);
});
