// Tests downloads of an image that no seeder has signed yet, using the real state machine and polling on a virtual
// clock.
import type { PeerId, DownloadClient } from '@quarry/content';
import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { propertyRuns } from '../../../test/setup/property-runs.ts';
import { diskImage } from '../../image/test/support/any-image.ts';
import { collect } from '../../image/test/support/streams.ts';
import { awaitSignature } from '../src/images/await-signature.ts';
import type { SignAnswer, SignRequest } from '../src/images/sign-messages.ts';
import { downloadDefaults } from '../src/options.ts';
import { manualNode, opened, originWith, seederOf, STALL_MS, targetOf } from './support/open-images.ts';

const image = diskImage(4, 1);
const { originStallMs } = downloadDefaults;
/** The poll interval. A host notices a change at its next poll, and a stall timeout at a later one. */
const POLL_MS = 2000;
const LONG_MS = 20 * 60_000;
const runs = { numRuns: propertyRuns(5) };

/**
 * Returns a seeder's response at a given time since the download started. `lost` makes the call fail, and `dead` means
 * that the seeder has left the cluster.
 */
type Seeder = (atMs: number) => SignAnswer | 'lost' | 'dead';

const working = (workedBytes: number): SignAnswer => ({ state: 'working', reason: '', workedBytes });
const SIGNED: SignAnswer = { state: 'signed', reason: '', workedBytes: 0 };
const REFUSED: SignAnswer = { state: 'refused', reason: 'its cache is full', workedBytes: 0 };
const worksUntil =
  (endMs: number, after: ReturnType<Seeder>): Seeder =>
  (atMs) =>
    atMs < endMs ? working(atMs) : after;

/**
 * Runs one download. Chunks arrive `swarmMs` after the host requests them, and the Glance store hangs for `hangsMs`.
 */
async function download(
  seeders: readonly Seeder[],
  { swarmMs = 0, hasSpace = true, hangsMs = 0, answers = true } = {},
) {
  const node = manualNode(await seederOf(image));
  const { clock } = node;
  const beganMs = clock.now();
  const elapsedMs = (): number => clock.now() - beganMs;
  const answerOf = (peer: PeerId): ReturnType<Seeder> => (seeders[Number(peer)] as Seeder)(elapsedMs());
  const peers = seeders.map((_, at) => String(at) as PeerId);
  const asked = new Set<PeerId>();
  const left: PeerId[] = [];
  const calls = {
    clock,
    nameOf: String,
    seedersFor: () => peers.filter((peer) => answerOf(peer) !== 'dead'),
    async askSeeder(peer: PeerId, { kind }: SignRequest): Promise<SignAnswer> {
      if (kind === 'leave') left.push(peer);
      asked.add(peer);
      const answer = answerOf(peer);
      if (typeof answer === 'string') throw new Error('connection reset');
      return answer;
    },
  };
  const deliver = async (): Promise<void> => {
    for (const { pack, piece } of node.swarm.missing()) await node.swarm.deliver(pack, piece);
  };
  const swarm: typeof node.swarm = {
    ...node.swarm,
    awaitSignature: (key, options) => awaitSignature(calls, key, options),
    findRecords: async (ref) => (peers.some((peer) => answerOf(peer) === SIGNED) ? node.swarm.findRecords(ref) : []),
    fetch(wants, options) {
      clock.after(swarmMs, () => void deliver());
      return node.swarm.fetch(wants, options);
    },
  };
  let originAtMs: number | undefined;
  const openOriginRead: typeof node.reads.openOriginRead = (options) => {
    originAtMs ??= elapsedMs();
    return node.reads.openOriginRead(options);
  };
  const deps = { ...node, swarm, reads: { openOriginRead }, hasSpace: async () => hasSpace };
  const client: DownloadClient = {
    wait: (work) => work({ signal: new AbortController().signal, leftMs: () => Infinity }),
    probeStore: () => clock.sleep(Math.max(0, hangsMs - elapsedMs())).then(() => answers),
  };
  const options = { origin: originWith(image), awaitsSeeder: true, client };
  let isOver = false;
  const reading = opened(deps, targetOf(image), options)
    .then(({ bytes }) => collect(bytes))
    .finally(() => (isOver = true));
  while (!isOver && elapsedMs() < 2 * LONG_MS) await clock.advance(1000);
  expect(isOver && (await reading).equals(image)).toBe(true);
  return { originAtMs, left, asked: asked.size, cachedBytes: node.cache.usage().presentBytes };
}

test('waits while the seeder makes progress, and does not try the origin during or right after the wait', async () => {
  const signMs = fc.nat(LONG_MS / 4);
  const stepMs = fc.integer({ min: 1, max: originStallMs - 2 * POLL_MS });
  const property = fc.property(signMs, stepMs, fc.nat(STALL_MS - 1000), async (endMs, eachMs, swarmMs) => {
    const seeder: Seeder = (atMs) => (atMs < endMs ? working(Math.floor(atMs / eachMs)) : SIGNED);
    const { originAtMs, asked, cachedBytes } = await download([seeder, () => REFUSED], { swarmMs });
    expect([originAtMs, asked <= 1, cachedBytes]).toEqual([undefined, true, image.length]);
  });
  await fc.assert(property, { ...runs, examples: [[LONG_MS, 1, STALL_MS - 1000]] });
});

test('keeps waiting when some calls to a busy seeder are lost', async () => {
  const seeder: Seeder = (atMs) => (atMs % 25_000 < 20_000 ? 'lost' : worksUntil(90_000, SIGNED)(atMs));
  expect((await download([seeder])).originAtMs).toBeUndefined();
});

const failures = [
  { what: 'refuses', after: REFUSED, graceMs: 0 },
  { what: 'cannot find the image', after: { ...REFUSED, state: 'gone' }, graceMs: 0 },
  { what: 'dies', after: 'dead', graceMs: 0 },
  { what: 'makes no progress', after: working(-1), graceMs: originStallMs },
  { what: 'stops responding', after: 'lost', graceMs: originStallMs },
] as const;

test.for(failures)('falls back to the origin without caching when the seeder $what', async ({ after, graceMs }) => {
  const property = fc.property(fc.nat(40_000), async (endMs) => {
    const { originAtMs, cachedBytes } = await download([worksUntil(endMs, after)]);
    expect(originAtMs).toBeGreaterThanOrEqual(Math.max(endMs, endMs + graceMs - POLL_MS));
    expect(originAtMs).toBeLessThanOrEqual(endMs + graceMs + 2 * POLL_MS);
    expect(cachedBytes).toBe(0);
  });
  await fc.assert(property, runs);
});

test.for(failures)('waits for the next seeder when the first one $what', async ({ after }) => {
  const { originAtMs, asked } = await download([worksUntil(5000, after), worksUntil(60_000, SIGNED)]);
  expect([originAtMs, asked]).toEqual([undefined, 2]);
});

test.for(['not-cached', 'busy'])(
  'reads from the origin at once, without trying a second seeder, after a refusal with the obstacle %s',
  async (obstacle) => {
    expect(await download([() => ({ ...REFUSED, obstacle }), working])).toMatchObject({ originAtMs: 0, asked: 1 });
  },
);

test('does not treat a seeder that is waiting for an offer as slow', async () => {
  const seeder: Seeder = (atMs) => (atMs < 90_000 ? { ...working(0), isQueued: true, aheadBytes: 1e9 } : SIGNED);
  expect(await download([seeder])).toMatchObject({ originAtMs: undefined, left: [] });
});

const awaitsStore: Seeder = (atMs) => (atMs < 200_000 ? { ...working(atMs), awaitsStore: true } : SIGNED);

test('keeps waiting for the seeder while the Glance store hangs', async () => {
  expect(await download([awaitsStore], { hangsMs: 190_000 })).toMatchObject({ originAtMs: undefined, left: [] });
});

test('eventually stops waiting while the seeder retries an image that the Glance store cannot send', async () => {
  const retrying: Seeder = (atMs) => ({ ...working(atMs), awaitsStore: true, aheadBytes: atMs % 4000 });
  expect((await download([retrying], { answers: false })).originAtMs).toBeGreaterThan(10 * originStallMs);
});

test('gives up on the seeder if the Glance store responds to this host but not to the seeder', async () => {
  const { originAtMs, left } = await download([awaitsStore]);
  expect(left).toEqual(['0']);
  expect(originAtMs).toBeLessThanOrEqual(originStallMs + 3 * POLL_MS);
});

test('falls back to the origin after the stall timeout if the seeder reports a signature that no host has', async () => {
  expect((await download([() => ({ ...SIGNED })])).originAtMs).toBe(STALL_MS);
});

test('reads from the origin immediately if there is no seeder or no cache space', async () => {
  expect(await download([])).toMatchObject({ originAtMs: 0 });
  expect(await download([working], { hasSpace: false })).toMatchObject({ originAtMs: 0, asked: 0 });
});

test.for([true, false])(
  'waits for a seeder that makes no progress only if the image is queued (isQueued: %s)',
  async (isQueued) => {
    const { originAtMs } = await download([(atMs) => (atMs < LONG_MS ? { ...working(0), isQueued } : SIGNED)]);
    expect(originAtMs === undefined).toBe(isQueued);
  },
);
