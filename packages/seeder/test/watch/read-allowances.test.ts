// Whatever happens to an image, the reads from the Glance store that no host is waiting for are bounded.
import type { PeerId } from '@quarry/content';
import { expect, onTestFinished, test } from 'vitest';
import { anyImage } from '../../src/watch-policy.ts';
import { diskChunks } from '../signing/offering.ts';
import { openDiskSeeder } from '../test-seeder.ts';
import { idle, startGlanceSeeder } from './watching-seeder.ts';

type Settings = ReturnType<NonNullable<Parameters<typeof startGlanceSeeder>[0]>>;
type Fields = Record<string, unknown>;

const HOUR_MS = 3_600_000;
const BYTES = Buffer.concat(diskChunks(2, 1));
const PRIVATE = { visibility: 'private' };
const COMMUNITY = { visibility: 'community' };
const rules = [
  { ...anyImage, name: 'tagged', action: 'on-request', tags: ['later'] },
  { ...anyImage, name: 'others' },
] as const;

/** Starts a seeder with an empty cache. Every seeder's Glance gives the image the same ID. */
async function start(fields: Fields, settings: Settings = {}) {
  const onDisk = await openDiskSeeder({});
  onTestFinished(onDisk.close);
  const seeder = await startGlanceSeeder(() => ({ policy: { rules }, ...settings }), onDisk);
  const { glance, watcher, cache, clock } = seeder;
  const key = glance.add(BYTES, fields);
  /** Changes the image, lets the seeder react for an hour, and evicts all that it does not protect. */
  const change = async (changes: Fields = {}): Promise<void> => {
    glance.change(key.ref, changes);
    for (const _ of [1, 2]) {
      await watcher.pollNow();
      await idle(watcher);
      await clock.advance(HOUR_MS / 2);
      await idle(watcher);
    }
    await cache.evict(0);
  };
  return { ...seeder, key, change, reads: () => glance.use.opened.length };
}

const STATUS = [{ status: 'deactivated' }, { status: 'active' }];

test.for([
  { what: 'status', fields: PRIVATE, changes: STATUS, expected: 1 },
  { what: 'status', fields: COMMUNITY, changes: STATUS, expected: 1 },
  { what: 'visibility', fields: PRIVATE, changes: [COMMUNITY, PRIVATE], expected: 2 },
  { what: 'visibility', fields: COMMUNITY, changes: [{ visibility: 'shared' }, COMMUNITY], expected: 2 },
  { what: 'owner', fields: PRIVATE, changes: [{ owner: 'blue' }, { owner: 'red' }], expected: 1 },
  { what: 'tags', fields: COMMUNITY, changes: [{ tags: ['later'] }, { tags: [] }], expected: 1 },
])(
  'reads a $fields.visibility image $expected times while its $what keeps changing, and again for a download',
  async ({ fields, changes, expected }) => {
    const { watcher, clock, key, ask, change, reads } = await start(fields);
    await change();
    for (let day = 0; day < 3; day += 1) {
      for (const changed of changes) await change(changed);
      await clock.advance(25 * HOUR_MS);
    }
    expect(reads()).toBe(expected);
    await ask({ kind: 'await', key });
    await idle(watcher);
    expect(await ask({ kind: 'follow', key })).toMatchObject({ state: 'signed' });
  },
);

test('does not read a community image again after Glance has hidden it from the seeder', async () => {
  const { glance, key, change, reads } = await start(COMMUNITY);
  await change();
  glance.hidden.add(key.ref);
  await change();
  glance.hidden.clear();
  await change();
  expect(reads()).toBe(1);
});

test("reads an operator's image that keeps being lost once a day, and whenever the operator retries it", async () => {
  const { watcher, clock, change, reads } = await start({ visibility: 'public' });
  await change();
  const lose = async (): Promise<number> => {
    for (const changed of [...STATUS, ...STATUS]) await change(changed);
    return reads();
  };
  expect([await lose(), await lose()]).toEqual([2, 2]);
  await clock.advance(24 * HOUR_MS);
  expect(await lose()).toBe(3);
  await watcher.pollNow({ retriesFailed: true });
  await idle(watcher);
  expect(await lose()).toBe(4);
});

test('reads a community image once a day for pins that lack it', async () => {
  const { watcher, key, ask, change, reads } = await start(COMMUNITY);
  await change();
  for (let round = 0; round < 3; round += 1) {
    for (const changed of STATUS) await change(changed);
    await ask({ kind: 'refill', key, isPrefetch: true });
    await idle(watcher);
  }
  expect(reads()).toBe(2);
});

test.for([PRIVATE, COMMUNITY, { tags: ['later'] }])('remembers a read across restarts (%j)', async (fields) => {
  const allowanceFile = {};
  const counts = [];
  for (const _ of [1, 2]) {
    const { ask, key, change, reads } = await start(fields, { allowanceFile });
    if ('tags' in fields) await ask({ kind: 'base', key });
    await change();
    counts.push(reads());
  }
  expect(counts).toEqual([1, 0]);
});

test('starts a read only twice if the seeder never finishes it', async () => {
  const allowanceFile = {};
  const counts = [];
  for (const _ of [1, 2, 3]) {
    const { glance, watcher, reads } = await start(COMMUNITY, { allowanceFile });
    Object.assign(glance.link, { hasRanges: false, breaksAfter: [1000] });
    await watcher.pollNow();
    await idle(watcher);
    counts.push(reads());
  }
  expect(counts).toEqual([1, 1, 0]);
});

test('honors the background reads that are recorded only in the saved table', async () => {
  const first = await start(PRIVATE);
  await first.change();
  const saved = { markMs: 0, listedAtMs: first.clock.wallMs(), images: first.watcher.table.images() };
  const { change, reads } = await start(PRIVATE, { saved });
  for (const changed of STATUS) await change(changed);
  expect(reads()).toBe(0);
});

test.for([PRIVATE, COMMUNITY])(
  'does not repeat a read that another seeder made while it was away (%j)',
  async (fields) => {
    const other = await start(fields);
    await other.change();
    const seedersFor = () => ['seeder', 'other'] as PeerId[];
    const { change, reads } = await start(fields, {
      swarm: { seedersFor, askSeeder: (_, request) => other.ask(request) },
    });
    await change();
    expect([other.reads(), reads()]).toEqual([1, 0]);
  },
);

test('leaves a signed private image that becomes a community image to the seeder that precedes it', async () => {
  const askSeeder = async () => ({ state: 'working', reason: '', workedBytes: 0 }) as const;
  const seeders = ['seeder'] as PeerId[];
  const { change, reads } = await start(PRIVATE, { swarm: { seedersFor: () => seeders, askSeeder } });
  await change();
  seeders.unshift('other' as PeerId);
  await change(COMMUNITY);
  expect(reads()).toBe(1);
});
