import { countChunks, createChunkSet } from '@quarry/content';
import { afterEach, expect, test } from 'vitest';
import { protocols } from '../../src/protocol/protocols.ts';
import { createMemoryWorld, makePack, wantAll, wantRun } from './memory-world.ts';
import type { MemoryWorld, NodeChoice } from './memory-world.ts';

let world: MemoryWorld;
afterEach(() => world.close());

const whole = makePack(100, 1);
const partly = makePack(64, 2);
const foreign = makePack(16, 3);
const asked = [whole, partly, foreign].map(({ descriptor }) => descriptor);

test('a member reports which chunks it has and whether it is a seeder, to seeders and nodes, connected or not', async () => {
  world = createMemoryWorld(5);
  const seeder = await world.add('seeder', { options: { role: 'seeder' }, holds: [whole, partly] });
  const node = await world.add('node', { bootstrap: [seeder], knows: [partly], holds: [whole] });
  const planner = await world.add('planner', { bootstrap: [seeder] });
  await world.clock.advance(3000);
  await world.until(node.swarm.fetch([wantRun(partly, 5, 7)]), 10_000);
  for (const from of [seeder, planner]) {
    const held = await world.until(from.swarm.askHoldings({ peer: node.peer, role: 'node' }, asked), 5000);
    expect(
      [whole, partly, foreign].map(({ descriptor: { id } }) => countChunks(held.get(id) ?? createChunkSet(1))),
    ).toEqual([100, 7, 0]);
  }
  const given = await world.until(planner.swarm.askHoldings({ peer: seeder.peer, role: 'seeder' }, asked), 5000);
  expect([...given.keys()].map((id) => id.slice(0, 8)).toSorted()).toEqual(
    [whole, partly].map(({ descriptor: { id } }) => id.slice(0, 8)).toSorted(),
  );
  expect(countChunks(given.get(partly.descriptor.id) ?? createChunkSet(1))).toBe(64);
});

test('a member that asks gets no reports of new pieces later, because it does not fetch', async () => {
  world = createMemoryWorld(6);
  const reported: string[] = [];
  const listening = (name: string): NodeChoice => ({
    link: {
      tamper(protocol, answer) {
        if (protocol === protocols.exchangeHaves) reported.push(name);
        return answer;
      },
    },
  });
  const seeder = await world.add('seeder', { options: { role: 'seeder' }, holds: [whole] });
  const node = await world.add('node', { bootstrap: [seeder], knows: [whole] });
  const planner = await world.add('planner', { bootstrap: [seeder, node], ...listening('planner') });
  const other = await world.add('other', { bootstrap: [seeder, node], knows: [whole], ...listening('other') });
  await world.clock.advance(3000);
  expect((await world.until(planner.swarm.askHoldings({ peer: node.peer, role: 'node' }, asked), 5000)).size).toBe(0);
  await world.until(Promise.all([node, other].map(({ swarm }) => swarm.fetch(wantAll([whole])))), 30_000);
  expect(new Set(reported)).toEqual(new Set(['other']));
});

test('an unreachable peer causes an error', async () => {
  world = createMemoryWorld(7);
  const node = await world.add('node');
  const gone = { peer: 'gone' as typeof node.peer, role: 'node' } as const;
  await expect(world.until(node.swarm.askHoldings(gone, asked), 60_000)).rejects.toMatchObject({
    code: expect.stringMatching(/^SWARM_/),
  });
});
