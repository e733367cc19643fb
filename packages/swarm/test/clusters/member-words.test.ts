import type { PeerId } from '@quarry/content';
import { afterEach, expect, test, vi } from 'vitest';
import { ANNOUNCE_MS } from '../../src/membership/liveness.ts';
import { encodeMemberRecord, encodeSuspicion } from '../../src/protocol/member-messages.ts';
import { topics } from '../../src/protocol/protocols.ts';
import { createMemoryWorld } from '../swarm/memory-world.ts';
import type { MemoryWorld, TestNode } from '../swarm/memory-world.ts';

let world: MemoryWorld;
afterEach(() => world.close());

const COUNT = 10;
/** Few neighbours: most members know of each other by gossip alone. */
const options = { targetDegree: 4 };
const joinMs = 1.5 * ANNOUNCE_MS;
const minuteMs = 60_000;

async function cluster(): Promise<TestNode[]> {
  world = createMemoryWorld(1);
  const nodes: TestNode[] = [];
  for (let i = 0; i < COUNT; i += 1) nodes.push(await world.add(`n${i}`, { bootstrap: nodes.slice(0, 1), options }));
  return nodes;
}
const membersOf = ({ swarm }: TestNode): PeerId[] => swarm.members().map(({ peer }) => peer);
const knowing = (nodes: readonly TestNode[], peer: PeerId): number =>
  nodes.filter((node) => membersOf(node).includes(peer)).length;

test('in a stable cluster announcements become rare, and no member is forgotten', async () => {
  const nodes = await cluster();
  const said = nodes.map(({ network }) => vi.spyOn(network, 'publish'));
  const perMinute = async (minutes: number): Promise<number> => {
    for (const spy of said) spy.mockClear();
    for (let minute = 0; minute < minutes; minute += 1) {
      await world.clock.advance(minuteMs);
      for (const node of nodes) expect(membersOf(node)).toHaveLength(COUNT - 1);
    }
    return said.reduce((sum, spy) => sum + spy.mock.calls.length, 0) / minutes / COUNT;
  };
  expect(await perMinute(1)).toBeGreaterThan(2);
  await perMinute(20);
  expect(await perMinute(60)).toBeLessThan(0.15); // one in ten minutes
});

test('all nodes forget a vanished member within a minute, however long its record is valid', async () => {
  const nodes = await cluster();
  await world.clock.advance(30 * minuteMs);
  const [victim, ...others] = nodes as [TestNode, ...TestNode[]];
  expect(others[0]?.swarm.status().members[0]?.expiresInMs).toBeGreaterThan(10 * minuteMs);
  world.hub.kill(victim.peer);
  await world.clock.advance(20_000);
  expect(knowing(others, victim.peer)).toBe(others.length); // it may be starting again
  await world.clock.advance(minuteMs - 20_000);
  expect(knowing(others, victim.peer)).toBe(0);
  for (const node of others) expect(membersOf(node)).toHaveLength(others.length - 1);
});

test('a wrongly suspected member announces itself, and stays', async () => {
  const nodes = await cluster();
  await world.clock.advance(30 * minuteMs);
  const [liar, ...others] = nodes as [TestNode, ...TestNode[]];
  for (const { peer } of others) {
    await liar.network.publish(topics.suspects, encodeSuspicion({ peer, sequence: Number.MAX_SAFE_INTEGER }));
  }
  for (let s = 0; s < 60; s += 1) {
    await world.clock.advance(1000);
    for (const node of nodes) expect(membersOf(node)).toHaveLength(COUNT - 1);
  }
});

test('a member that claims to start again and again does not make the others speak', async () => {
  const nodes = await cluster();
  await world.clock.advance(30 * minuteMs);
  const [liar, ...others] = nodes as [TestNode, ...TestNode[]];
  const said = others.map(({ network }) => vi.spyOn(network, 'publish'));
  const record = { peer: liar.peer, role: 'node', zone: '', host: '', addresses: [], ttlMs: 3_600_000 } as const;
  for (let i = 1; i <= 180; i += 1) {
    if (i === 60) for (const spy of said) spy.mockClear();
    const sequence = 8e15 + i * 1e9;
    await liar.network.publish(topics.members, encodeMemberRecord({ ...record, sequence, sentAtMs: sequence }));
    await world.clock.advance(10_000);
  }
  const words = said.flatMap((spy) => spy.mock.calls).filter(([topic]) => topic === topics.members).length;
  expect(words / others.length / 20).toBeLessThan(0.5); // per minute
});

test('a new node and all members know each other within seconds, without announcements of the others', async () => {
  const nodes = await cluster();
  await world.clock.advance(30 * minuteMs);
  const said = nodes.map(({ network }) => vi.spyOn(network, 'publish'));
  const newcomer = await world.add('newcomer', { bootstrap: nodes.slice(3, 4), options });
  await world.clock.advance(3000);
  expect(membersOf(newcomer)).toHaveLength(COUNT);
  expect(knowing(nodes, newcomer.peer)).toBe(COUNT);
  await world.clock.advance(joinMs);
  const members = said.flatMap((spy) => spy.mock.calls).filter(([topic]) => topic === topics.members);
  expect(members.length).toBeLessThan(4); // whose turn it was anyway
});

test('so does one that was killed and starts again before it was missed', async () => {
  const nodes = await cluster();
  await world.clock.advance(30 * minuteMs);
  const victim = nodes[5] as TestNode;
  world.hub.kill(victim.peer);
  await world.clock.advance(2000);
  const again = await world.add(victim.peer, { bootstrap: nodes.slice(3, 4), options });
  await world.clock.advance(3000);
  expect(membersOf(again)).toHaveLength(COUNT - 1);
  await world.clock.advance(2 * minuteMs);
  expect(knowing(nodes, again.peer)).toBe(COUNT - 1);
});

test('two clusters that meet are one within a minute', async () => {
  const nodes = await cluster();
  const others: TestNode[] = [];
  for (let i = 0; i < COUNT; i += 1) {
    others.push(await world.add(`m${i}`, { bootstrap: others.slice(0, 1), options }));
  }
  await world.clock.advance(30 * minuteMs);
  for (const node of [...nodes, ...others]) expect(membersOf(node)).toHaveLength(COUNT - 1);
  const [one, other] = [nodes[4] as TestNode, others[7] as TestNode];
  void one.network.dial(other.peer, []);
  await world.clock.advance(minuteMs);
  for (const node of [...nodes, ...others]) expect(membersOf(node)).toHaveLength(2 * COUNT - 1);
});
