// Tests what happens to waiting hosts and their offers when the seeder's read fails or its cache is full.
import { publicScope } from '@quarry/content';
import { CodedError, createSeededRandom } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { CHUNK_BYTES, diskChunks, RED, validOffer } from '../signing/offering.ts';
import { idle, startGlanceSeeder } from './watching-seeder.ts';

const IMAGE_BYTES = 256 * 1024;
const PUBLIC = { visibility: 'public', owner: 'admin' };
const UNAVAILABLE = new CodedError('ORIGIN_UNAVAILABLE', 'HTTP 503');
const bytesOf = (seed: number): Uint8Array => createSeededRandom(seed).bytes(IMAGE_BYTES);

test.for([0, 2])(
  'keeps hosts waiting through a two-second Glance outage after %i earlier failures',
  async (failures) => {
    const { glance, watcher, ask, clock } = await startGlanceSeeder();
    const key = glance.add(bytesOf(1), PUBLIC);
    glance.faults.read = UNAVAILABLE;
    for (let i = 0; i < failures; i += 1) {
      await clock.advance(10_000);
      await watcher.pollNow();
      await idle(watcher);
    }
    expect(glance.use.opened).toHaveLength(failures);
    const states = new Set<string>();
    for (let ms = 0; ms < 5000; ms += 100) {
      if (ms === 2000) delete glance.faults.read;
      states.add((await ask({ kind: 'await', key })).state);
      await idle(watcher);
      await clock.advance(100);
    }
    expect([...states]).toEqual(['working', 'signed']);
  },
);

test.for([10, 70, 600])(
  'keeps hosts waiting through an interrupted read that follows a %i s outage',
  async (outageSeconds) => {
    const { glance, watcher, ask, clock } = await startGlanceSeeder();
    const key = glance.add(bytesOf(1), PUBLIC);
    Object.assign(glance.link, { hasRanges: false, breaksAfter: [IMAGE_BYTES / 2] });
    glance.faults.read = UNAVAILABLE;
    const states = new Set<string>();
    for (let seconds = 0; seconds < outageSeconds + 60; seconds += 1) {
      if (seconds === outageSeconds) delete glance.faults.read;
      states.add((await ask({ kind: 'await', key })).state);
      await idle(watcher);
      await clock.advance(1000);
    }
    expect([...states]).toEqual(['working', 'signed']);
  },
);

test.for(['leave', 'stop polling'])('reads images one at a time after the hosts waiting for them %s', async (how) => {
  const { glance, watcher, ask, clock } = await startGlanceSeeder();
  const keys = [1, 2, 3, 4].map((seed) => glance.add(bytesOf(seed), PUBLIC));
  glance.faults.read = UNAVAILABLE;
  for (const key of keys) await ask({ kind: 'await', key });
  await idle(watcher);
  if (how === 'leave') for (const key of keys) await ask({ kind: 'leave', key });
  else for (let seconds = 0; seconds < 30; seconds += 1) await clock.advance(1000).then(() => idle(watcher));
  const gate = Promise.withResolvers<void>();
  glance.faults.readWaitsFor = gate.promise;
  delete glance.faults.read;
  glance.use.opened.length = 0;
  for (let seconds = 0; seconds < 700; seconds += 5) await clock.advance(5000).then(() => new Promise(setImmediate));
  const opened = glance.use.opened.length;
  gate.resolve();
  expect(opened).toBe(1);
});

test('keeps hosts waiting for a read in progress, no matter how many earlier reads failed', async () => {
  const { glance, watcher, ask, clock } = await startGlanceSeeder();
  const key = glance.add(bytesOf(1), PUBLIC);
  glance.faults.read = new CodedError('ORIGIN_FORBIDDEN', 'HTTP 403');
  while ((await ask({ kind: 'await', key })).state !== 'refused') {
    await idle(watcher);
    await clock.advance(1000);
  }
  const gate = Promise.withResolvers<void>();
  glance.faults.readWaitsFor = gate.promise;
  await clock.advance(60_000);
  const answer = await ask({ kind: 'await', key });
  gate.resolve();
  expect(answer).toMatchObject({ state: 'working' });
});

test('still uses an offer after evicting other images to make space for it', async () => {
  const { glance, watcher, ask, addHost } = await startGlanceSeeder(() => ({ cacheMaxBytes: IMAGE_BYTES }));
  const ofUser = glance.add(bytesOf(1));
  await ask({ kind: 'await', key: ofUser });
  await idle(watcher);
  const key = glance.add(bytesOf(2), PUBLIC);
  const { peer, record } = await validOffer(addHost(), { ...key, dedupScope: publicScope }, bytesOf(2));
  await ask({ kind: 'offer', key, offer: record }, peer);
  await idle(watcher);
  expect(watcher.summary({ stage: 'seeded', limit: 9 }).images).toMatchObject([{ ref: ofUser.ref }, { ref: key.ref }]);
  expect(glance.use.opened).toEqual([ofUser.ref]);
});

test('does not shorten the backoff after a failure when a host resends its offer', async () => {
  const { glance, watcher, ask, addHost } = await startGlanceSeeder();
  const key = glance.add(bytesOf(1));
  glance.faults.read = UNAVAILABLE;
  const { peer, record } = await validOffer(addHost(), { ...key, dedupScope: RED }, bytesOf(2));
  for (let i = 0; i < 5; i += 1) {
    await ask({ kind: 'offer', key, offer: { ...record, hash: key.hash } }, peer);
    await idle(watcher);
  }
  expect(glance.use.opened).toEqual([key.ref]);
});

test('does not overfill the cache with concurrent reads', async () => {
  const { glance, watcher, ask, cache } = await startGlanceSeeder(() => ({ cacheMaxBytes: 1.5 * IMAGE_BYTES }));
  const gate = Promise.withResolvers<void>();
  glance.faults.readWaitsFor = gate.promise;
  await ask({ kind: 'await', key: glance.add(bytesOf(1), PUBLIC) });
  glance.add(bytesOf(2), { image_type: 'snapshot' });
  await watcher.pollNow();
  await expect.poll(() => glance.use.opened.length + watcher.summary().counts.skipped).toBe(2);
  gate.resolve();
  await idle(watcher);
  expect(cache.usage().presentBytes).toBe(IMAGE_BYTES);
});

test('reserves space only for the new chunks of an offer', async () => {
  const { glance, watcher, ask, addHost } = await startGlanceSeeder(() => ({ cacheMaxBytes: 8 * CHUNK_BYTES }));
  const host = addHost();
  const disk = Buffer.concat(diskChunks(6, 1));
  const baseImage = glance.add(disk, PUBLIC);
  await validOffer(host, { ...baseImage, dedupScope: publicScope }, disk);
  await ask({ kind: 'await', key: baseImage });
  await idle(watcher);
  const changed = Buffer.concat([disk, ...diskChunks(1, 2)]);
  const key = glance.add(changed);
  const { peer, record } = await validOffer(host, { ...key, dedupScope: RED }, changed);
  await ask({ kind: 'offer', key, offer: record }, peer);
  await idle(watcher);
  expect(await ask({ kind: 'offer', key, offer: record }, peer)).toMatchObject({ state: 'signed' });
});
