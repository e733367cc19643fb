import fc from 'fast-check';
import { expect, test } from 'vitest';
import type { HolderCandidate } from '../../src/cluster/daemon-swarm.ts';
import { chooseTargets, rankSeeders } from '../../src/images/choose-holders.ts';

const node = (peer: string, zone: string): HolderCandidate => ({ peer, zone, role: 'node' });
const members = [
  node('a1', 'a'),
  node('a2', 'a'),
  node('b1', 'b'),
  node('b2', 'b'),
  node('c1', 'c'),
  { peer: 's', zone: 'b', role: 'seeder' as const },
];

test('copies go to seeders only, and spread over them', () => {
  const seeders = Array.from(
    { length: 10 },
    (_, i): HolderCandidate => ({ peer: `12D3KooW${i}`, zone: 'b', role: 'seeder' }),
  );
  const firsts = Array.from({ length: 400 }, (_, i) => rankSeeders([...members, ...seeders], `image-${i}`)[0]);
  for (const { peer } of seeders) expect(firsts.filter((first) => first === peer).length).toBeLessThan(80);
  expect(rankSeeders(members, 'image-1')).toEqual(['s']);
});

test('a prefetch goes to the named nodes, and to so many of each zone', () => {
  const peers = (targets: Parameters<typeof chooseTargets>[1]): string[] =>
    chooseTargets(members, targets, 'image-1').chosen.map(({ peer }) => peer);
  expect(peers({ nodes: ['c1'], zones: [], percent: 100 })).toEqual(['c1']);
  expect(peers({ nodes: [], zones: [], percent: 100 })).toEqual(['a1', 'a2', 'b1', 'b2', 'c1']);
  expect(peers({ nodes: [], zones: ['b'], percent: 100 })).toEqual(['b1', 'b2']);
  expect(peers({ nodes: ['a1'], zones: ['b'], percent: 50 })).toHaveLength(2);
  expect(peers({ nodes: [], zones: [], percent: 50 })).toHaveLength(3); // one of each zone
});

test('unknown hosts and zones are reported', () => {
  expect(chooseTargets(members, { nodes: ['x'], zones: ['z', 'b'], percent: 1 }, 'i').unknown).toEqual(['x', 'z']);
});

test('the choice is the same for the same members in any order', () => {
  fc.assert(
    fc.property(
      fc.shuffledSubarray(members, { minLength: members.length }),
      fc.integer({ min: 0, max: 100 }),
      (all, percent) => {
        const targets = { nodes: [], zones: [], percent };
        expect(chooseTargets(all, targets, 'i')).toEqual(chooseTargets(members, targets, 'i'));
      },
    ),
  );
});
