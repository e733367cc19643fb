// One host invents members: gossip only proves who signed a message, and every host can create identities.
import type { PeerId } from '@quarry/content';
import { afterEach, expect, test } from 'vitest';
import type { MemoryNetwork } from '../memory/memory-network.ts';
import { encodeHavesMessage } from '../../src/protocol/haves-message.ts';
import { encodeKnownMembers, encodeMemberRecord } from '../../src/protocol/member-messages.ts';
import { protocols, topics } from '../../src/protocol/protocols.ts';
import { createMemoryWorld } from '../swarm/memory-world.ts';
import type { MemoryWorld, TestNode } from '../swarm/memory-world.ts';

let world: MemoryWorld;
afterEach(() => world.close());

const COUNT = 12;
const INVENTED = 60;
/** Few neighbours: most members know each other by gossip alone. */
const options = { targetDegree: 4 };
const membersOf = ({ swarm }: TestNode): PeerId[] =>
  swarm
    .members()
    .map(({ peer }) => peer)
    .toSorted();
const namesOf = (nodes: readonly TestNode[]): PeerId[] => nodes.map(({ peer }) => peer).toSorted();

/** Publishes in the name of peers that are not in the cluster. */
function inventMembers(attacker: TestNode, others: readonly TestNode[]): void {
  for (let i = 0; i < INVENTED; i += 1) {
    const peer = `invented-${i}` as PeerId;
    const record = {
      peer,
      role: 'node',
      zone: '',
      host: '',
      addresses: ['/ip4/192.0.2.1/tcp/9'],
      sentAtMs: 0,
      ttlMs: 3_600_000,
    };
    const say = (topic: string, bytes: Uint8Array): void => {
      const message = { id: `${peer} ${topic} ${world.clock.now()}`, author: peer, bytes };
      for (const { network } of others) (network as MemoryNetwork).wire.gossip(topic, message, attacker.peer);
    };
    say(topics.members, encodeMemberRecord({ ...record, role: 'node', sequence: i + 1 }));
    say(topics.haves, encodeHavesMessage({ sequence: 1, packs: [], wants: ['0123456789abcdef'] }));
  }
}

async function cluster(withSeeder: boolean): Promise<TestNode[]> {
  world = createMemoryWorld(1);
  const nodes: TestNode[] = [];
  for (let i = 0; i < COUNT; i += 1) {
    const role = withSeeder && i === 0 ? 'seeder' : 'node';
    nodes.push(await world.add(`n${i}`, { bootstrap: nodes.slice(0, 1), options: { ...options, role } }));
  }
  return nodes;
}

test('hosts that start together know each other within seconds, though a seeder has to confirm each', async () => {
  const nodes = await cluster(true);
  await world.clock.advance(5000);
  for (const node of nodes) expect(membersOf(node)).toEqual(namesOf(nodes.filter((other) => other !== node)));
});

test('invented members never count while a trusted seeder is connected', async () => {
  const nodes = await cluster(true);
  await world.clock.advance(5000);
  const [attacker, ...others] = nodes.toReversed() as [TestNode, ...TestNode[]];
  for (let s = 0; s < 130; s += 1) {
    if (s % 30 === 0) inventMembers(attacker, others);
    await world.clock.advance(1000);
    for (const node of others) expect(membersOf(node)).toEqual(namesOf(nodes.filter((other) => other !== node)));
  }
});

test('a peer that lies about the members is corrected by a seeder', async () => {
  const nodes = await cluster(true);
  await world.clock.advance(5000);
  const lie = {
    role: 'node',
    zone: 'made-up',
    host: '',
    addresses: [],
    sequence: 1,
    sentAtMs: 0,
    ttlMs: 3_600_000,
  } as const;
  const lies = ['invented' as PeerId, ...namesOf(nodes.slice(2))].map((peer) => ({ ...lie, peer }));
  const tamper = (protocol: string, answer: Uint8Array): Uint8Array =>
    protocol === protocols.knownMembers ? encodeKnownMembers(lies) : answer;
  const liar = await world.add('liar', { bootstrap: nodes.slice(0, 1), options, link: { tamper } });
  await world.clock.advance(5000);
  const newcomer = await world.add('newcomer', { bootstrap: [liar], options });
  await world.clock.advance(100);
  expect(membersOf(newcomer)).toContain('invented');
  void newcomer.network.dial((nodes[0] as TestNode).peer, []);
  await world.clock.advance(1000);
  const known = newcomer.swarm.members().filter(({ peer }) => peer !== 'invented');
  expect(known.map(({ peer }) => peer).toSorted()).toEqual(namesOf([...nodes, liar]));
  expect(known.filter(({ zone }) => zone === 'made-up')).toEqual([]);
});

test('members that were invented without a seeder are forgotten when one connects', async () => {
  const nodes = await cluster(false);
  await world.clock.advance(5000);
  const [attacker, ...others] = nodes.toReversed() as [TestNode, ...TestNode[]];
  inventMembers(attacker, others);
  await world.clock.advance(1000);
  expect(membersOf(others[0] as TestNode)).toHaveLength(COUNT - 1 + INVENTED);
  const seeder = await world.add('seeder', { bootstrap: nodes.slice(0, 1), options: { ...options, role: 'seeder' } });
  await world.clock.advance(180_000);
  const all = [...nodes, seeder];
  for (const node of [...others, seeder])
    expect(membersOf(node)).toEqual(namesOf(all.filter((other) => other !== node)));
});

test('without a seeder, nodes stay connected to each other among many invented members', async () => {
  const nodes = await cluster(false);
  await world.clock.advance(5000);
  const [attacker, ...others] = nodes.toReversed() as [TestNode, ...TestNode[]];
  for (let s = 0; s < 60; s += 1) {
    if (s % 10 === 0) inventMembers(attacker, others);
    await world.clock.advance(1000);
  }
  for (const { swarm } of others) expect(swarm.status().peers.length).toBeGreaterThanOrEqual(options.targetDegree / 2);
});
