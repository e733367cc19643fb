import type { ImageCatalog, PackId, PeerId } from '@quarry/content';
import type { SignAnswer } from '@quarry/download';
import { silentLogger } from '@quarry/runtime';
import { expect, test } from 'vitest';
import type { ReplicaState } from '../../src/cluster/peer-calls.ts';
import { createNodeDrain } from '../../src/operator/drain-node.ts';
import { memberOf } from '../support/member.ts';

type Deps = Parameters<typeof createNodeDrain>[0];

const SEEDER_KEY = Uint8Array.of(1);

/**
 * Two images share a pack. The tracker never lists it for the seeder, as if that had only parts of its segments.
 * With `offerState`, no seeder has signed the images.
 */
function drainOf(
  states: Record<string, ReplicaState['kind']>,
  solePacks = ['shared'],
  pins = new Map(),
  offerState?: SignAnswer['state'],
) {
  const fields = { domain: 'project:a', hash: {}, publisher: offerState ? Uint8Array.of(2) : SEEDER_KEY };
  const catalog = {
    async *listRecords() {
      for (const manifest of ['one', 'two']) yield { ref: manifest, manifest, ...fields };
      yield { ref: 'guest-view:one', manifest: 'view', ...fields };
    },
    findManifest: async (id: string) => ({ id, packs: id === 'view' ? ['shared', 'raw'] : ['shared'] }),
  } as unknown as ImageCatalog;
  const swarm: Deps['swarm'] = {
    findSole: async () => solePacks.map((pack) => ({ pack: pack as PackId, chunks: 3 })),
    members: () => [memberOf('seeder', 'a', 'seeder')],
    seedersFor: () => ['seeder' as PeerId],
    askSeeder: async () => ({ state: offerState ?? 'signed', reason: '', workedBytes: 0 }),
    requestReplica: async () => (offerState ? { kind: 'refused', reason: 'not signed' } : { kind: 'accepted' }),
    replicaStatus: async (_, manifest) => ({ kind: states[manifest] ?? 'failed', wantedBytes: 1, presentBytes: 0 }),
  };
  return createNodeDrain({
    catalog,
    swarm,
    trust: { publishers: [SEEDER_KEY] },
    lazyFiles: { list: async () => [] },
    store: { pins: async () => pins },
    logger: silentLogger,
  } as unknown as Deps);
}

test('parts of segments are safe only when a seeder has confirmed every image that uses their pack', async () => {
  const states: Record<string, ReplicaState['kind']> = { one: 'complete', two: 'fetching' };
  const drain = drainOf(states);
  expect(await drain.round({})).toMatchObject({ isSafe: false, underWay: 2 });
  expect(await drain.round({})).toMatchObject({ isSafe: false, underWay: 1, solePacks: 1 });
  states.two = 'complete';
  expect(await drain.round({})).toMatchObject({ isSafe: true, underWay: 0, solePacks: 0 });
});

test('a guest view delays a drain only while this seeder keeps it for the lazy file of a host', async () => {
  expect(await drainOf({}, ['raw']).round({})).toMatchObject({ isSafe: true, underWay: 0 });
  expect(await drainOf({}, ['raw'], new Map([['host:a', ['raw']]])).round({})).toMatchObject({ isSafe: false });
});

test('a drain is not safe if the seeder fails, or if a pack belongs to no image', async () => {
  const failing = drainOf({ one: 'complete' });
  const orphaned = drainOf({ one: 'complete', two: 'complete' }, ['shared', 'orphan']);
  for (const drain of [failing, orphaned]) await drain.round({});
  expect(await failing.round({})).toMatchObject({ isSafe: false, underWay: 0, untaken: 1 });
  expect(await orphaned.round({})).toMatchObject({ isSafe: false, orphanPacks: 1 });
});

test.for([
  ['working', { underWay: 2, untaken: 0 }],
  ['refused', { underWay: 0, untaken: 2 }],
] as const)('a drain waits for an offer only while a seeder takes it: %s', async ([state, counts]) => {
  expect(await drainOf({}, ['shared'], new Map(), state).round({})).toMatchObject({ isSafe: false, ...counts });
});
