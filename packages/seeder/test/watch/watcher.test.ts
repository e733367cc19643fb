// Tests how a seeder updates its cache when the origin's image list or the policy's selection changes. Runs in memory
// with a virtual clock.
import { imageRef, publicScope } from '@quarry/content';
import { createMemoryOrigin } from '@quarry/content/memory';
import { createSeededRandom } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { parsePolicy, type HourSpan } from '../../src/index.ts';
import type { ImageLister } from '../../src/watch/image-lister.ts';
import type { Watcher } from '../../src/watch/index.ts';
import { createTestSeeder } from '../test-seeder.ts';
import { idle, minuteOfDay, seedServiceOf, watcherOf } from './watching-seeder.ts';

const IMAGE_BYTES = 256 * 1024;
const DAY_MS = 86_400_000;
const MONTH = parsePolicy({ rule: [{ name: 'young', maxAge: '30d' }] }, 'policy.toml');

/**
 * Creates an origin for images of different ages, and a seeder that polls it and has cache space for `spaceForImages`
 * images.
 */
function seeder(spaceForImages: number, hoursOf: (minuteOfDay: number) => readonly HourSpan[] = () => []) {
  const deps = createTestSeeder();
  const { clock, cache } = deps;
  const origin = createMemoryOrigin();
  const createdMs = new Map<string, number>();
  const unlisted = new Set<string>();
  let failure: Error | undefined;
  const { seedService, tombstoned } = seedServiceOf(deps, origin, spaceForImages * IMAGE_BYTES);
  const lister: ImageLister = {
    supportsIncremental: false,
    async *list({ signal }) {
      if (failure) throw failure;
      for await (const image of origin.list({ signal })) {
        const { ref, name, imageBytes, hash, version: content } = image;
        if (unlisted.has(ref)) continue;
        const createdAtMs = createdMs.get(ref);
        const known = { ref, name, imageBytes, hash, content };
        const facts = { ...known, createdAtMs, status: 'active', dedupScope: publicScope };
        yield {
          listed: {
            ...facts,
            visibility: 'public',
            owner: undefined,
            tags: [],
            properties: {},
            updatedAtMs: createdAtMs,
          },
          image: { ...image, dedupScope: publicScope },
        };
      }
    },
  };
  const hours = hoursOf(minuteOfDay(clock));
  const watcher = watcherOf({ ...deps, lister, seedService, glance: undefined }, { policy: MONTH, hours });
  return {
    clock,
    cache,
    watcher,
    put: (name: string, seed: number, bytes = IMAGE_BYTES): void => {
      origin.put(imageRef(name), createSeededRandom(seed).bytes(bytes));
      createdMs.set(name, clock.wallMs());
    },
    origin,
    tombstoned,
    unlisted,
    failWith: (error: Error | undefined) => void (failure = error),
  };
}

/** Polls the origin, waits for the resulting reads, and returns the stage of each image. */
async function poll(watcher: Watcher): Promise<Record<string, string>> {
  await watcher.pollNow();
  await idle(watcher);
  const stages = (['queued', 'seeded', 'skipped'] as const).flatMap(
    (stage) => watcher.summary({ stage, limit: 9 }).images,
  );
  return Object.fromEntries(stages.map(({ ref, stage }) => [ref, stage]));
}

test('evicts an image that no rule selects anymore to make space for a selected one', async () => {
  const { clock, watcher, put, cache } = seeder(2);
  put('old', 1);
  expect(await poll(watcher)).toEqual({ old: 'seeded' });
  await clock.advance(20 * DAY_MS);
  put('middle', 2);
  expect(await poll(watcher)).toEqual({ old: 'seeded', middle: 'seeded' });
  put('young', 3);
  expect(await poll(watcher)).toEqual({ old: 'seeded', middle: 'seeded', young: 'skipped' });
  await clock.advance(11 * DAY_MS);
  expect(await poll(watcher)).toEqual({ old: 'skipped', middle: 'seeded', young: 'seeded' });
  expect(cache.usage().presentBytes).toBe(2 * IMAGE_BYTES);
  await watcher.close();
});

test('evicts nothing for an image that could never fit', async () => {
  const { clock, watcher, put, cache } = seeder(2);
  put('old', 1);
  await poll(watcher);
  await clock.advance(31 * DAY_MS);
  put('huge', 2, 3 * IMAGE_BYTES);
  expect(await poll(watcher)).toEqual({ old: 'skipped', huge: 'skipped' });
  expect(cache.usage().presentBytes).toBe(IMAGE_BYTES);
  await watcher.close();
});

test('rereads an evicted image when a rule selects it again', async () => {
  const { clock, watcher, put, cache } = seeder(2);
  put('old', 1);
  await poll(watcher);
  await clock.advance(31 * DAY_MS);
  expect(await poll(watcher)).toEqual({ old: 'skipped' });
  await cache.evict(0);
  put('old', 1);
  expect(await poll(watcher)).toEqual({ old: 'seeded' });
  expect(cache.usage().presentBytes).toBe(IMAGE_BYTES);
  await watcher.close();
});

test('reports a failed listing and keeps all images', async () => {
  const { watcher, put, failWith } = seeder(2);
  put('old', 1);
  await poll(watcher);
  failWith(new Error('HTTP 503'));
  expect(await poll(watcher)).toEqual({ old: 'seeded' });
  expect(watcher.summary().lastPass).toMatchObject({ error: 'HTTP 503' });
  failWith(undefined);
  await poll(watcher);
  expect(watcher.summary().lastPass?.error).toBeUndefined();
  await watcher.close();
});

test('publishes tombstones for images deleted from the origin, including those that this seeder never read', async () => {
  const { clock, watcher, put, origin, tombstoned } = seeder(2);
  put('skipped', 1);
  await clock.advance(31 * DAY_MS);
  put('seeded', 2);
  put('kept', 3);
  expect(await poll(watcher)).toEqual({ skipped: 'skipped', seeded: 'seeded', kept: 'seeded' });
  for (const name of ['skipped', 'seeded']) origin.remove(imageRef(name));
  expect(await poll(watcher)).toEqual({ kept: 'seeded' });
  expect(tombstoned).toEqual(['skipped', 'seeded']);
  await watcher.close();
});

test('does not tombstone an image that is missing from a listing but still exists', async () => {
  const { watcher, put, unlisted, tombstoned } = seeder(2);
  put('one', 1);
  put('two', 2);
  await poll(watcher);
  unlisted.add('two');
  await poll(watcher);
  unlisted.clear();
  expect(await poll(watcher)).toEqual({ one: 'seeded', two: 'seeded' });
  expect(tombstoned).toEqual([]);
  await watcher.close();
});

test('lists but does not read images outside watch.hours, and starts reading automatically when the window opens', async () => {
  const { clock, watcher, put } = seeder(2, (now) => [{ from: (now + 120) % 1440, to: (now + 180) % 1440 }]);
  put('image', 1);
  expect(await poll(watcher)).toEqual({ image: 'queued' });
  await clock.advance(119 * 60_000);
  expect(watcher.summary()).toMatchObject({ mayRead: false, counts: { queued: 1 } });
  await clock.advance(60_000);
  while (watcher.summary().counts.queued > 0) await new Promise((resolve) => setImmediate(resolve));
  expect(watcher.summary().counts.seeded).toBe(1);
  await watcher.close();
});
