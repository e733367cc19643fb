import { expect, onTestFinished, test } from 'vitest';
import { createMemoryOrigin } from '@quarry/content/memory';
import { listedImage } from '../support.ts';
import { createTestSeeder } from '../test-seeder.ts';
import { seedServiceOf, watcherOf } from './watching-seeder.ts';

test('gives the event loop turns during a long listing, and finds a deletion across all of its parts', async () => {
  const seeder = createTestSeeder();
  const images = Array.from({ length: 5000 }, (_, i) => listedImage(`image-${i}`, { visibility: 'private' }));
  const lister = {
    supportsIncremental: false,
    async *list() {
      for (const listed of images) yield { listed, image: undefined };
    },
  };
  const { seedService } = seedServiceOf(seeder, createMemoryOrigin(), Infinity);
  const watcher = watcherOf({ ...seeder, lister, seedService, glance: undefined }, {});
  onTestFinished(() => watcher.close());
  const polling = watcher.pollNow();
  for (let known = 0; known < images.length;) {
    await new Promise(setImmediate);
    expect(watcher.table.images().length - known).toBeLessThanOrEqual(1000);
    known = watcher.table.images().length;
  }
  await polling;
  expect(watcher.lastPass()).toMatchObject({ listed: 5000, added: 5000 });

  images.splice(2500, 1);
  await watcher.pollNow();
  expect(watcher.table.images().map(({ ref }) => ref)).toEqual(images.map(({ ref }) => ref));
});
