import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import type { PeerId } from '@quarry/content';
import { chooseHosts } from '../src/cluster/decide-hosts.ts';
import type { Candidate } from '../src/cluster/decide-hosts.ts';

const memberOf = (name: string, zone: string, role: Candidate['role'] = 'node'): Candidate => ({
  peer: name as PeerId,
  zone,
  role,
});

const members = [
  memberOf('a1', 'a'),
  memberOf('a2', 'a'),
  memberOf('b1', 'b'),
  memberOf('b2', 'b'),
  memberOf('c1', 'c'),
  memberOf('s', 'b', 'seeder'),
];

test('ranks each host first for roughly the same number of images', () => {
  const hosts = Array.from({ length: 10 }, (_, i) => `12D3KooW${i}`);
  const all = hosts.map((host) => memberOf(host, 'a'));
  const one = { nodes: [], zones: [], percent: 100, replicasPerZone: 1 };
  const firsts = Array.from({ length: 400 }, (_, i) => chooseHosts(all, one, `image-${i}`).chosen[0]?.peer);
  expect(new Set(firsts)).toEqual(new Set(hosts));
  for (const host of hosts) expect(firsts.filter((first) => first === host).length).toBeLessThan(80);
});

test('selects the listed nodes and the requested percentage of each zone for a prefetch', () => {
  const peers = (targets: Parameters<typeof chooseHosts>[1]): string[] =>
    chooseHosts(members, targets, 'image-1').chosen.map(({ peer }) => peer);
  expect(peers({ nodes: ['c1'], zones: [], percent: 100 })).toEqual(['c1']);
  expect(peers({ nodes: [], zones: [], percent: 100 })).toEqual(['a1', 'a2', 'b1', 'b2', 'c1']);
  expect(peers({ nodes: [], zones: ['b'], percent: 100 })).toEqual(['b1', 'b2']);
  expect(peers({ nodes: ['a1'], zones: ['b'], percent: 50 })).toHaveLength(2);
  expect(peers({ nodes: [], zones: [], percent: 50 })).toHaveLength(3); // one per zone
});

test.each([
  [{ percent: 50 }, ['a2']],
  [{ percent: 100, replicasPerZone: 1 }, ['a2']],
  [{ percent: 100, replicasPerZone: 2 }, ['a1', 'a2']],
  [{ percent: 100 }, ['a1', 'a2']],
])('selects an offline host only if the connected ones are too few for %j', (share, expected) => {
  const candidates = members.map((member) => ({ ...member, isOffline: member.peer === 'a1' }));
  for (const image of ['i', 'j', 'k', 'l']) {
    const { chosen } = chooseHosts(candidates, { nodes: [], zones: ['a'], ...share }, image);
    expect(chosen.map(({ peer }) => peer)).toEqual(expected);
  }
});

test('reports unknown hosts and zones', () => {
  expect(chooseHosts(members, { nodes: ['x'], zones: ['z', 'b'], percent: 1 }, 'i').unknown).toEqual(['x', 'z']);
});

test('selects the same hosts regardless of the order of the members', async () => {
  await fc.assert(
    fc.property(
      fc.shuffledSubarray(members, { minLength: members.length }),
      fc.integer({ min: 0, max: 100 }),
      (all, percent) => {
        const targets = { nodes: [], zones: [], percent };
        expect(chooseHosts(all, targets, 'i')).toEqual(chooseHosts(members, targets, 'i'));
      },
    ),
  );
});
