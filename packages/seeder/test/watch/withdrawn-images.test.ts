// With the default policy, an image stops being public in the cluster at the first poll after it has in Glance.
import type { ImageKey } from '@quarry/content';
import { expect, test } from 'vitest';
import { diskChunks } from '../signing/offering.ts';
import { idle, startGlanceSeeder } from './watching-seeder.ts';

const BYTES = Buffer.concat(diskChunks(2, 1));
const POLL_MS = 10_000;

async function start(visibility = 'community') {
  const seeder = await startGlanceSeeder(() => ({ everyMs: POLL_MS }));
  const { glance, watcher, catalog, clock } = seeder;
  const key = glance.add(BYTES, { visibility, updated_at: new Date(clock.wallMs()).toISOString() });
  return {
    ...seeder,
    key,
    /** Waits for the next periodic poll. */
    poll: async (): Promise<void> => {
      const before = watcher.lastPass();
      await clock.advance(POLL_MS);
      await expect.poll(() => watcher.lastPass()).not.toBe(before);
      await idle(watcher);
    },
    scopes: async (): Promise<string[]> => (await catalog.findRecords(key.ref)).map(({ dedupScope }) => dedupScope),
  };
}

type Glance = Awaited<ReturnType<typeof start>>['glance'];
const CHANGES: Readonly<Record<string, (glance: Glance, key: ImageKey) => unknown>> = {
  private: (glance, { ref }) => glance.change(ref, { visibility: 'private' }),
  shared: (glance, { ref }) => glance.change(ref, { visibility: 'shared' }),
  deactivated: (glance, { ref }) => glance.change(ref, { status: 'deactivated' }),
  deleted: (glance, { ref }) => glance.remove(ref),
  'hidden from the seeder': (glance, { ref }) => glance.hidden.add(ref),
};

test.for(['public', 'community'].flatMap((from) => Object.keys(CHANGES).map((to) => [from, to] as const)))(
  'an incremental poll withdraws a %s image that is %s',
  async ([from, to]) => {
    const { glance, watcher, cache, tombstoned, key, poll, scopes } = await start(from);
    await watcher.pollNow();
    await idle(watcher);
    expect(await scopes()).toEqual(['public']);
    CHANGES[to]?.(glance, key);
    await poll();
    expect(watcher.lastPass()?.isWhole).toBe(false);
    expect([await scopes(), tombstoned, cache.usage().presentBytes]).toEqual([[], [key.ref], 0]);
  },
);

test('a public image stays when only its owner or its kind of public visibility changes', async () => {
  const { glance, tombstoned, key, poll, scopes } = await start();
  await poll();
  glance.change(key.ref, { visibility: 'public', owner: 'blue' });
  await poll();
  expect([await scopes(), tombstoned]).toEqual([['public'], []]);
});

test('a request withdraws the public image and signs the private one, and it can become public again', async () => {
  const { glance, watcher, tombstoned, key, ask, poll, scopes } = await start();
  await poll();
  for (const [visibility, scope] of [
    ['private', 'project:red'],
    ['community', 'public'],
  ]) {
    glance.change(key.ref, { visibility });
    await ask({ kind: 'await', key });
    await idle(watcher);
    await poll();
    expect([await scopes(), tombstoned]).toEqual([[scope], [key.ref]]);
  }
});

test('does not sign an image as public if it becomes private during the read', async () => {
  const { glance, watcher, key, scopes } = await start();
  const released = Promise.withResolvers<void>();
  glance.faults.readWaitsFor = released.promise;
  await watcher.pollNow();
  await expect.poll(() => glance.use.opened).toEqual([key.ref]);
  glance.change(key.ref, { visibility: 'private' });
  await watcher.pollNow();
  released.resolve();
  await idle(watcher);
  expect(await scopes()).toEqual([]);
});

test('withdraws images that Glance hides even if their number suspends other deletions', async () => {
  const { glance, watcher, tombstoned } = await startGlanceSeeder();
  const keys = Array.from({ length: 12 }, (_, i) => glance.add(Uint8Array.of(i + 1), { visibility: 'community' }));
  await watcher.pollNow();
  await idle(watcher);
  for (const { ref } of keys) glance.hidden.add(ref);
  await watcher.pollNow();
  expect(tombstoned).toEqual(keys.map(({ ref }) => ref));
});
