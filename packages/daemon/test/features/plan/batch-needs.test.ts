import { expect, test } from 'vitest';
import { batchNeeds, bestHosts } from '../../../src/features/plan/batch-needs.ts';
import { factsOf, image, KIB64, node, seeder } from './support/sample-facts.ts';

const base = { pack: 0, runs: [0, 1024] };
const one = image('one', [base, { pack: 1, runs: [0, 100] }]);
const two = image('two', [base, { pack: 2, runs: [0, 50, 60, 10] }]);
const chunks = (count: number): number => count * KIB64;

test('what a host lacks is divided into what another node holds and what nobody does', () => {
  const facts = factsOf({
    members: [
      seeder([base, { pack: 1, runs: [0, 30] }]),
      node('a1', [{ pack: 0, runs: [0, 24] }]),
      node('b2', [base]),
      node('b3'),
    ],
    images: [one, two],
  });
  const needs = batchNeeds({
    facts,
    unshelves: [
      { image: 0, host: 1, atMs: 0 },
      { image: 1, host: 3, atMs: 0 },
    ],
  });
  expect(needs.hosts).toEqual([
    {
      host: 1,
      wantedBytes: chunks(1124),
      localBytes: chunks(24),
      peerBytes: chunks(1000),
      storeBytes: chunks(100),
      glanceBytes: chunks(70),
    },
    {
      host: 3,
      wantedBytes: chunks(1084),
      localBytes: 0,
      peerBytes: chunks(1024),
      storeBytes: chunks(60),
      glanceBytes: chunks(60),
    },
  ]);
  expect(needs.unshelves.map(({ missingBytes }) => missingBytes)).toEqual([chunks(1100), chunks(1084)]);
  expect(needs.neededBytes).toBe(chunks(2184));
  expect(needs.storeBytes).toBe(chunks(160));
  expect(needs.glanceBytes).toBe(chunks(130));
});

test('what two images on one host share comes once, and what nobody has leaves the store once for all hosts', () => {
  const facts = factsOf({ members: [seeder(), node('a1'), node('a2')], images: [one, two] });
  const unshelves = [
    { image: 0, host: 1, atMs: 0 },
    { image: 1, host: 1, atMs: 0 },
    { image: 0, host: 2, atMs: 5000 },
  ];
  const needs = batchNeeds({ facts, unshelves });
  expect(needs.hosts.map(({ wantedBytes, storeBytes }) => [wantedBytes, storeBytes])).toEqual([
    [chunks(1184), chunks(1184)],
    [chunks(1124), chunks(1124)],
  ]);
  expect(needs.storeBytes).toBe(chunks(1184));
});

test('a host that shelved the image needs nothing', () => {
  const facts = factsOf({ members: [seeder(), node('a1', [base, { pack: 1, runs: [0, 100] }])], images: [one] });
  const needs = batchNeeds({ facts, unshelves: [{ image: 0, host: 1, atMs: 0 }] });
  expect(needs).toMatchObject({ neededBytes: 0, storeBytes: 0, unshelves: [{ missingBytes: 0 }] });
});

test('an image with unknown chunks counts in full, and once for the store', () => {
  const unmade = { image: 'odd', kind: 'unmade', imageBytes: 12_345_678, why: 'nobody knows it' } as const;
  const facts = factsOf({ members: [seeder(), node('a1'), node('a2')], images: [unmade] });
  const unshelves = [1, 2].map((host) => ({ image: 0, host, atMs: 0 }));
  const needs = batchNeeds({ facts, unshelves });
  expect(needs).toMatchObject({ neededBytes: 2 * 12_345_678, storeBytes: 12_345_678, glanceBytes: 12_345_678 });
  expect(needs.unshelves[0]).toEqual({ wantedBytes: 12_345_678, missingBytes: 12_345_678, isWhole: true });
});

test('lengths of chunks that differ count as they are, and so does a short last one', () => {
  const packs = [
    { chunkCount: 3, lengths: [10, 200, 3000], lastBytes: 3000 },
    { chunkCount: 2, lengths: null, lastBytes: 7 },
  ];
  const odd = image('odd', [
    { pack: 0, runs: [0, 3] },
    { pack: 1, runs: [0, 2] },
  ]);
  const facts = factsOf({ members: [node('a1', [{ pack: 0, runs: [1, 1] }])], images: [odd], packs });
  expect(batchNeeds({ facts, unshelves: [{ image: 0, host: 0, atMs: 0 }] }).hosts[0]).toMatchObject({
    localBytes: 200,
    storeBytes: 3010 + KIB64 + 7,
  });
});

test('the best hosts hold most of the image', () => {
  const facts = factsOf({
    members: [seeder([base]), node('a1'), node('b2', [base]), node('c4', [{ pack: 1, runs: [0, 100] }])],
    images: [one],
  });
  const [standing] = bestHosts(facts);
  expect(standing?.wantedBytes).toBe(chunks(1124));
  expect(standing?.hosts.map(({ peer, presentBytes, missingBytes }) => [peer, presentBytes, missingBytes])).toEqual([
    ['b2', chunks(1024), chunks(100)],
    ['c4', chunks(100), chunks(1024)],
    ['a1', 0, chunks(1124)],
  ]);
});
