// A shelved snapshot is read from the Glance store in the background at most once, and only for a host that will store
// a replica.
import type { ImageKey } from '@quarry/content';
import { expect, onTestFinished, test } from 'vitest';
import { anyImage } from '../../src/watch-policy.ts';
import { CHUNK_BYTES, diskChunks } from '../signing/offering.ts';
import { openDiskSeeder } from '../test-seeder.ts';
import { idle, minuteOfDay, startGlanceSeeder } from './watching-seeder.ts';

const IMAGE_BYTES = 4 * CHUNK_BYTES;
const diskOf = (seed: number): Buffer => Buffer.concat(diskChunks(4, seed));

async function start(settingsOf: Parameters<typeof startGlanceSeeder>[0] = () => ({})) {
  const onDisk = await openDiskSeeder({});
  onTestFinished(onDisk.close);
  const seeder = await startGlanceSeeder((clock) => ({ needsReplicaHost: true, ...settingsOf(clock) }), onDisk);
  const { glance, watcher, ask, clock } = seeder;
  return {
    ...seeder,
    /** Adds a snapshot to Glance and has the seeder list it. */
    shelve: async (seed: number): Promise<ImageKey> => {
      const key = glance.add(diskOf(seed), { name: 'vm-shelved' });
      await watcher.pollNow();
      await idle(watcher);
      return key;
    },
    /** Polls for a limited time, as the seeder responsible for replica placement would. */
    replicate: async (key: ImageKey) => {
      for (let polls = 1; ; polls += 1) {
        const answer = await ask({ kind: 'replica', key });
        if (answer.state !== 'working' || polls === 20) return answer;
        await idle(watcher);
        await clock.advance(2000);
      }
    },
  };
}

test('reads a snapshot once a replica is requested, and never again after eviction or later listings', async () => {
  const { glance, watcher, cache, delivered, clock, shelve, replicate } = await start();
  const key = await shelve(1);
  expect(glance.use.opened).toEqual([]);
  expect(await replicate(key)).toMatchObject({ state: 'signed' });
  expect((await cache.evict(0)).keptBytes).toBe(IMAGE_BYTES);
  expect(await replicate(key)).toMatchObject({ state: 'signed' });

  delivered.add(key.ref);
  await clock.advance(3_600_000);
  await cache.evict(0);
  await shelve(2);
  expect(await replicate(key)).toMatchObject({ state: 'refused', obstacle: 'already-read' });
  expect(glance.link.sentBytes).toBe(IMAGE_BYTES);
  expect(watcher.backgroundReads()).toEqual({ bytes: IMAGE_BYTES, bytesPerSecond: 0 });
});

test("does not count a read for a waiting host as the snapshot's one background read", async () => {
  const { glance, watcher, ask, cache, clock, shelve, replicate } = await start();
  const key = await shelve(1);
  await ask({ kind: 'await', key });
  await idle(watcher);
  await clock.advance(3_600_000);
  await cache.evict(0);
  expect(await replicate(key)).toMatchObject({ state: 'signed' });
  expect([glance.link.sentBytes, watcher.backgroundReads().bytes]).toEqual([2 * IMAGE_BYTES, IMAGE_BYTES]);
});

test('gives up a replica that no host has fetched to make space for a waiting download', async () => {
  const { glance, watcher, ask, shelve, replicate } = await start(() => ({ cacheMaxBytes: 1.5 * IMAGE_BYTES }));
  const [replica, awaited] = [await shelve(1), await shelve(2)];
  await replicate(replica);
  await ask({ kind: 'await', key: awaited });
  await idle(watcher);
  expect(glance.use.opened).toEqual([replica.ref, awaited.ref]);
});

test('evicts from a full cache for a replica, but retains snapshots that their hosts have not received yet', async () => {
  const { glance, delivered, shelve, replicate } = await start(() => ({ cacheMaxBytes: 1.5 * IMAGE_BYTES }));
  const [first, second] = [await shelve(1), await shelve(2)];
  await replicate(first);
  expect(await replicate(second)).toMatchObject({ state: 'refused', obstacle: 'no-capacity' });
  delivered.add(first.ref);
  expect(await replicate(second)).toMatchObject({ state: 'signed' });
  expect(glance.link.sentBytes).toBe(2 * IMAGE_BYTES);
});

test("reads less than twice the snapshot's size from a store that keeps interrupting the transfer", async () => {
  const { glance, watcher, clock, shelve, replicate } = await start();
  const key = await shelve(1);
  Object.assign(glance.link, { hasRanges: false, breaksAfter: Array(99).fill(0.75 * IMAGE_BYTES) });
  for (let hours = 0; hours < 5; hours += 1) {
    expect(await replicate(key)).toMatchObject({ state: 'refused' });
    await clock.advance(3_600_000);
    await watcher.pollNow();
    await idle(watcher);
  }
  expect(glance.link.sentBytes).toBe(1.5 * IMAGE_BYTES);
});

test('refuses a replica request if another seeder has already read the snapshot in the background', async () => {
  const { glance, watcher, ask, shelve, replicate } = await start();
  const key = await shelve(1);
  await ask({ kind: 'adopt', key, wasReadInBackground: true });
  await idle(watcher);
  expect(await replicate(key)).toMatchObject({ state: 'refused', obstacle: 'already-read' });
  expect(glance.use.opened).toEqual([]);
});

test('delays a replica read while the seeder is reading another image', async () => {
  const { glance, watcher, ask, shelve, replicate } = await start();
  const [key, awaited] = [await shelve(1), await shelve(2)];
  const store = Promise.withResolvers<void>();
  glance.faults.readWaitsFor = store.promise;
  await ask({ kind: 'await', key: awaited });
  await ask({ kind: 'replica', key });
  expect(watcher.summary().counts.queued).toBe(1);
  store.resolve();
  expect(await replicate(key)).toMatchObject({ state: 'signed' });
});

test('delays a replica read until watch.hours allows it', async () => {
  const hoursOf = (minute: number) => [{ from: (minute + 60) % 1440, to: (minute + 120) % 1440 }];
  const { glance, clock, shelve, replicate } = await start((now) => ({ hours: hoursOf(minuteOfDay(now)) }));
  const key = await shelve(1);
  expect(await replicate(key)).toMatchObject({ state: 'working' });
  expect(glance.use.opened).toEqual([]);
  await clock.advance(3_600_000);
  expect(await replicate(key)).toMatchObject({ state: 'signed' });
});

test.for(['skip', 'on-request'] as const)(
  'refuses a replica request if the matching rule has the action %s',
  async (action) => {
    const { glance, shelve, replicate } = await start(() => ({
      policy: { rules: [{ ...anyImage, name: 'mine', action }] },
    }));
    expect(await replicate(await shelve(1))).toMatchObject({
      state: 'refused',
      reason: expect.stringContaining('"mine"'),
    });
    expect(glance.use.opened).toEqual([]);
  },
);
