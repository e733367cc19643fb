// Counts what the Glance store sends when hosts download images that nothing has cached, or shelve instances of them.
import type { ImageKey, PeerId } from '@quarry/content';
import type { SignRequest } from '@quarry/download';
import { createSeededRandom } from '@quarry/runtime';
import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import { propertyRuns } from '../../../../test/setup/property-runs.ts';
import { anyImage } from '../../src/watch-policy.ts';
import { createTestSeeder } from '../test-seeder.ts';
import { idle, minuteOfDay, startGlanceSeeder } from './watching-seeder.ts';

const IMAGE_BYTES = 70_000;
const MINUTE_MS = 60_000;
const HOUR_MS = 60 * MINUTE_MS;
const UNSHELVE = { prepareWithinMs: HOUR_MS };
const SHELVED = { name: 'vm-shelved' };

/** A raw image builder that has nothing to do, so that the seeder offers prepared disks. */
const rawImageBuilder = {
  keep: () => ({ release() {} }),
  build: async () => {},
  attempted: async () => {},
  awaitBaseImage: async () => {},
  makeSpace: async () => Infinity,
  needsHosts: () => false,
  isBuilding: () => false,
  findObstacle: () => undefined,
  onNoSpace() {},
};

async function start(settingsOf?: Parameters<typeof startGlanceSeeder>[0], { hasRawImages = true } = {}) {
  const seeder = await startGlanceSeeder(settingsOf, {
    ...createTestSeeder(),
    ...(hasRawImages && { rawImageBuilder }),
  });
  const { glance, watcher, clock, ask } = seeder;
  let images = 0;
  const poll = (key: ImageKey, host: string, more: Partial<SignRequest> = {}) =>
    ask({ kind: 'await', key, canReadOrigin: true, ...more }, host);
  /** Starts the downloads at the same time, and returns where each one gets its data. */
  const download = async (downloads: readonly (readonly [ImageKey, string])[], more?: Partial<SignRequest>) => {
    const sources: ('seeder' | 'glance' | undefined)[] = downloads.map(() => undefined);
    for (let polls = 0; polls < 20 && sources.includes(undefined); polls += 1) {
      if (polls > 0) await clock.advance(300);
      for (const [index, [key, host]] of downloads.entries()) {
        const answer = sources[index] ? undefined : await poll(key, host, more);
        if (answer?.state === 'signed') sources[index] = 'seeder';
        if (answer?.obstacle === 'not-cached') sources[index] = 'glance';
      }
      await idle(watcher);
    }
    return sources;
  };
  return {
    ...seeder,
    poll,
    download,
    add: (fields = {}) => glance.add(createSeededRandom((images += 1)).bytes(IMAGE_BYTES), fields),
    /** Lets time pass, and lists Glance again. */
    wait: async (ms: number): Promise<void> => {
      await clock.advance(ms);
      await watcher.pollNow();
      await idle(watcher);
    },
  };
}

test('the seeder never reads an image that only one host downloads', async () => {
  const { glance, add, download, wait } = await start();
  expect(await download([[add(), 'a']])).toEqual(['glance']);
  await wait(HOUR_MS);
  expect(glance.use.opened).toEqual([]);
});

test('a queued background read is canceled once a host streams the image', async () => {
  const hoursOf = (minute: number) => [{ from: (minute + 60) % 1440, to: (minute + 180) % 1440 }];
  const { glance, add, download, wait } = await start((clock) => ({ hours: hoursOf(minuteOfDay(clock)) }));
  const [streamed, other] = [add({ image_type: 'snapshot' }), add({ image_type: 'snapshot' })];
  await wait(0);
  expect(await download([[streamed, 'a']])).toEqual(['glance']);
  await wait(2 * HOUR_MS);
  expect(glance.use.opened).toEqual([other.ref]);
});

test('of hosts that request an image together, the first streams at once and the others share one read', async () => {
  const { glance, add, download } = await start();
  const key = add();
  const sources = await download(Array.from({ length: 20 }, (_, host) => [key, `host-${host}`] as const));
  expect([sources, glance.use.opened]).toEqual([['glance', ...Array(19).fill('seeder')], [key.ref]]);
});

test('the store sends an image at most three times, and at most twice if another host follows within a minute', async () => {
  const anyRequest = fc.record({
    host: fc.nat(3),
    pauseMs: fc.constantFrom(0, 3000, 50_000, 5 * MINUTE_MS, 30 * HOUR_MS),
  });
  const property = fc.property(fc.array(anyRequest, { minLength: 2, maxLength: 8 }), async (requests) => {
    const { glance, add, download, wait } = await start();
    const key = add();
    let copies = 0;
    for (const { host, pauseMs } of requests) {
      await wait(pauseMs);
      const [source] = await download([[key, `host-${host}`]]);
      expect(source).toBeDefined();
      if (source === 'glance') copies += 1;
    }
    const [first, second] = requests as [(typeof requests)[0], (typeof requests)[0]];
    const isShared = first.host !== second.host && second.pauseMs < MINUTE_MS;
    expect(copies + glance.use.opened.length).toBeLessThanOrEqual(isShared ? 2 : 3);
  });
  await fc.assert(property, { numRuns: propertyRuns(20) });
});

test('a second host that comes much later streams, and the third finds the image signed', async () => {
  const { watcher, add, download, poll, wait } = await start();
  const key = add();
  await download([[key, 'a']]);
  await wait(5 * MINUTE_MS);
  expect(await download([[key, 'b']])).toEqual(['glance']);
  expect(watcher.backgroundReads().bytes).toBe(IMAGE_BYTES);
  expect(await poll(key, 'c')).toMatchObject({ state: 'signed' });
});

test('a direct download keeps the other seeders from reading the image in the background', async () => {
  const requests: SignRequest[] = [];
  const askSeeder = async (_: PeerId, request: SignRequest) => {
    requests.push(request);
    return { state: 'working', reason: '', workedBytes: 0 } as const;
  };
  const { add, download } = await start(() => ({
    swarm: { seedersFor: () => ['seeder', 'b'] as PeerId[], askSeeder },
  }));
  const key = add({ image_type: 'snapshot' });
  expect(await download([[key, 'a']])).toEqual(['glance']);
  await expect.poll(() => requests).toMatchObject([{ kind: 'adopt', key }]);
});

test('a seeder looks for a manifest to adopt on every request, without reading the store', async () => {
  const { glance, watcher, add, ask } = await start();
  const key = add({ image_type: 'snapshot' });
  // The other seeder sends one request when a host streams the image, and another when it has signed it.
  for (let requests = 0; requests < 2; requests += 1) {
    expect(await ask({ kind: 'adopt', key })).toMatchObject({ state: 'working' });
    await expect.poll(() => watcher.table.find(key.ref)?.stage).toBe('skipped');
  }
  expect(glance.use.opened).toEqual([]);
});

describe('unshelves', () => {
  test('that follow each other all wait for their prepared disks', async () => {
    const { add, download } = await start();
    for (const host of ['a', 'b', 'a']) expect(await download([[add(SHELVED), host]], UNSHELVE)).toEqual(['seeder']);
  });

  test('that start together all stream', async () => {
    const { glance, add, download, wait } = await start();
    const sources = await download(
      Array.from({ length: 24 }, (_, index) => [add(SHELVED), `host-${index % 4}`] as const),
      UNSHELVE,
    );
    await wait(HOUR_MS);
    expect([new Set(sources), glance.use.opened]).toEqual([new Set(['glance']), []]);
  });

  test('wait one at a time', async () => {
    const { glance, add, poll, clock } = await start();
    const [first, second] = [add(SHELVED), add(SHELVED)];
    const store = Promise.withResolvers<void>();
    glance.faults.readWaitsFor = store.promise;
    for (let polls = 0; polls < 60; polls += 1) await poll(first, 'a', UNSHELVE).then(() => clock.advance(2000));
    expect(await poll(second, 'b', UNSHELVE)).toMatchObject({ obstacle: 'not-cached' });
    expect(await poll(first, 'a', UNSHELVE)).toMatchObject({ state: 'working' });
    store.resolve();
  });

  test('cancel their read as soon as it turns out that the token will expire first', async () => {
    const { glance, watcher, add, poll, clock } = await start();
    const key = add(SHELVED);
    const store = Promise.withResolvers<void>();
    glance.faults.readWaitsFor = store.promise;
    for (const _ of [1, 2]) await poll(key, 'a', UNSHELVE).then(() => clock.advance(1000));
    await expect.poll(() => glance.use.opened).toEqual([key.ref]);
    expect(await poll(key, 'a', { prepareWithinMs: 0 })).toMatchObject({ obstacle: 'not-cached' });
    store.resolve();
    await idle(watcher);
    expect(watcher.table.find(key.ref)?.stage).toBe('skipped');
  });

  test('stream if the seeder builds no raw images', async () => {
    const { add, download } = await start(undefined, { hasRawImages: false });
    expect(await download([[add(SHELVED), 'a']], UNSHELVE)).toEqual(['glance']);
  });

  test('stream right after a seeder restart, while hosts may still resend their offers', async () => {
    const { add, download } = await start((clock) => ({
      saved: { markMs: 0, listedAtMs: clock.wallMs(), images: [] },
    }));
    const snapshots = [add(SHELVED), add(SHELVED)].map((key) => [key, 'a'] as const);
    expect(await download(snapshots, UNSHELVE)).toEqual(['glance', 'glance']);
  });

  test('that stream keep the snapshot from being read for a replica, until they must have failed', async () => {
    const { glance, add, ask, download, wait } = await start(() => ({ needsReplicaHost: true }));
    const key = add(SHELVED);
    await download([[key, 'a']], { prepareWithinMs: 0 });
    expect(await ask({ kind: 'replica', key })).toMatchObject({ state: 'refused' });
    await wait(3 * HOUR_MS);
    expect(glance.use.opened).toEqual([]);
    await ask({ kind: 'replica', key });
    await expect.poll(() => glance.use.opened).toEqual([key.ref]);
  });
});

describe('the unsigned base image of a shelved instance', () => {
  test('is read once in the background, even after a direct download', async () => {
    const { glance, watcher, add, ask, download, wait } = await start();
    const key = add();
    await download([[key, 'a']]);
    for (const pauseMs of [0, 0, 25 * HOUR_MS, 0]) await ask({ kind: 'base', key }).then(() => wait(pauseMs));
    expect(await ask({ kind: 'follow', key })).toMatchObject({ state: 'signed' });
    expect([glance.use.opened, watcher.backgroundReads().bytes]).toEqual([[key.ref], IMAGE_BYTES]);
  });

  test('does not keep an image that a download is waiting for out of the cache', async () => {
    const { glance, watcher, add, ask } = await start(() => ({ cacheMaxBytes: 1.5 * IMAGE_BYTES }));
    const keys = [add(), add(), add()];
    for (const [index, key] of keys.entries()) {
      await ask({ kind: index < 2 ? 'base' : 'await', key });
      await idle(watcher);
    }
    expect(glance.use.opened).toEqual(keys.map(({ ref }) => ref));
  });

  test('is read once watch.hours allows it, even if it has changed owner in the meantime', async () => {
    const hoursOf = (minute: number) => [{ from: (minute + 120) % 1440, to: (minute + 180) % 1440 }];
    const { glance, add, ask, wait } = await start((clock) => ({ hours: hoursOf(minuteOfDay(clock)) }));
    const key = add();
    await ask({ kind: 'base', key });
    glance.change(key.ref, { owner: 'blue' });
    await wait(HOUR_MS);
    await ask({ kind: 'base', key });
    expect(glance.use.opened).toEqual([]);
    await wait(HOUR_MS + MINUTE_MS);
    expect(glance.use.opened).toEqual([key.ref]);
  });

  test.for([1, 2, 20])('is read once there is space, after %i requests found the cache full', async (requests) => {
    const { glance, watcher, delivered, add, ask, wait } = await start(() => ({ cacheMaxBytes: 1.5 * IMAGE_BYTES }));
    const [undelivered, key] = [add(), add()];
    await ask({ kind: 'await', key: undelivered });
    await idle(watcher);
    for (let request = 0; request < requests; request += 1) {
      await ask({ kind: 'base', key });
      await idle(watcher);
      await wait(20_000);
    }
    expect(glance.use.opened).toEqual([undelivered.ref]);

    delivered.add(undelivered.ref);
    for (const pauseMs of [11 * MINUTE_MS, HOUR_MS, 25 * HOUR_MS]) {
      await wait(pauseMs);
      expect(glance.use.opened).toEqual([undelivered.ref, key.ref]);
    }
    expect(await ask({ kind: 'follow', key })).toMatchObject({ state: 'signed' });
  });

  test('does not occupy a read slot that offers and downloads need', async () => {
    const { glance, watcher, add, ask } = await start();
    const store = Promise.withResolvers<void>();
    glance.faults.readWaitsFor = store.promise;
    const [first, second, adopted] = [add(), add(), add()];
    for (const key of [first, second]) await ask({ kind: 'base', key });
    await ask({ kind: 'adopt', key: adopted });
    await expect.poll(() => watcher.table.find(adopted.ref)?.stage).toBe('skipped');
    expect(watcher.summary().reads.map(({ image }) => image)).toEqual([first.ref]);
    store.resolve();
  });

  test.for([
    ['its owner', (round: number) => [{ owner: `project-${round}` }]],
    ['its status', () => [{ status: 'deactivated' }, { status: 'active' }]],
  ] as const)('is read at most once a day while a tenant keeps changing %s', async ([, changesOf]) => {
    const { glance, add, ask, wait } = await start();
    const key = add();
    for (let round = 0; round < 5; round += 1) {
      await ask({ kind: 'base', key });
      await wait(7 * HOUR_MS);
      expect(glance.use.opened).toHaveLength(round < 4 ? 1 : 2);
      for (const change of changesOf(round)) await Promise.resolve(glance.change(key.ref, change)).then(() => wait(0));
    }
  });

  test('is never read if it does not fit in the cache', async () => {
    const { glance, add, ask, wait } = await start(() => ({ cacheMaxBytes: IMAGE_BYTES / 2 }));
    await ask({ kind: 'base', key: add() });
    for (let listing = 0; listing < 5; listing += 1) await wait(HOUR_MS);
    expect(glance.use.opened).toEqual([]);
  });

  test.for([
    { what: 'is an ISO image', fields: { disk_format: 'iso' } },
    {
      what: 'needs a raw image, which the seeder does not build',
      fields: { disk_format: 'vmdk' },
      hasRawImages: false,
    },
    { what: 'is deactivated', fields: { status: 'deactivated' } },
    { what: "is skipped by the seeder's rules", fields: { name: 'skipped' } },
  ])('is not read if it $what', async ({ fields, hasRawImages = true }) => {
    const rules = [
      { ...anyImage, name: 'skip', action: 'skip', names: ['skipped'] },
      { ...anyImage, name: 'others', action: 'on-request' },
    ] as const;
    const { glance, add, ask, wait } = await start(() => ({ policy: { rules } }), { hasRawImages });
    await ask({ kind: 'base', key: add(fields) });
    await wait(HOUR_MS);
    expect(glance.use.opened).toEqual([]);
  });
});
