// However full the seeder's cache is, an image is read from the Glance store at most once, and only if a host will use
// it.
import type { ImageKey } from '@quarry/content';
import { CodedError } from '@quarry/runtime';
import { expect, onTestFinished, test } from 'vitest';
import { CHUNK_BYTES, diskChunks, RED, validOffer } from '../signing/offering.ts';
import { openDiskSeeder } from '../test-seeder.ts';
import { idle, startGlanceSeeder } from './watching-seeder.ts';

const MIB = 2 ** 20;
const DAY_MS = 86_400_000;
const IMAGE_BYTES = 4 * CHUNK_BYTES;
const PUBLIC = { visibility: 'public', owner: 'admin', disk_format: 'raw' };
const diskOf = (seed: number, bytes = IMAGE_BYTES): Buffer => Buffer.concat(diskChunks(bytes / CHUNK_BYTES, seed));

async function start(cacheMaxBytes: number) {
  const onDisk = await openDiskSeeder({});
  onTestFinished(onDisk.close);
  const seeder = await startGlanceSeeder(() => ({ cacheMaxBytes }), onDisk);
  const { watcher, ask, clock } = seeder;
  return {
    ...seeder,
    shelved: (days = 0) => ({ name: 'vm-shelved', created_at: new Date(clock.wallMs() - days * DAY_MS).toISOString() }),
    /** Lists Glance twice, an hour apart. */
    list: async (): Promise<void> => {
      for (const _ of [1, 2]) {
        await watcher.pollNow();
        await idle(watcher);
        await clock.advance(DAY_MS / 24);
      }
    },
    /** Polls for a signature as a host would, advancing the virtual clock while the seeder is waiting. */
    wait: async (key: ImageKey): Promise<string> => {
      for (;;) {
        const { state } = await ask({ kind: 'await', key });
        if (state !== 'working') return state;
        const progress = seeder.signing.running.get(key.ref);
        const isPausing = watcher.summary().reads.length === 0 || progress?.storeRequestAtMs !== undefined;
        await clock.advance(isPausing ? 50 : 0);
      }
    },
  };
}

test.for([0, 0.5, 1, 2.5])(
  'signs every offer, and keeps it signed, with cache space for %d snapshots',
  async (images) => {
    const { glance, watcher, ask, addHost, cache, shelved, list, wait } = await start(images * IMAGE_BYTES);
    const host = addHost();
    const keys = [];
    for (const seed of [1, 2, 3, 4, 5]) {
      const key = glance.add(diskOf(seed), shelved());
      const { record } = await validOffer(host, { ...key, dedupScope: RED }, diskOf(seed));
      await ask({ kind: 'offer', key, offer: record }, host.peer);
      await idle(watcher);
      keys.push(key);
    }
    await list();
    for (const key of keys) expect(await wait(key)).toBe('signed');
    expect(cache.usage()).toMatchObject({ packs: 5, cachedBytes: Math.floor(images) * IMAGE_BYTES });
    expect(glance.use.opened).toEqual([]);
  },
);

test('does not read the Glance store when a host stalls for minutes after its offer', async () => {
  const { glance, watcher, ask, addHost, clock, shelved } = await start(Infinity);
  const host = addHost({ stallsAt: 'chunks' });
  const key = glance.add(diskOf(1), shelved());
  const { record } = await validOffer(host, { ...key, dedupScope: RED }, diskOf(1));
  await ask({ kind: 'offer', key, offer: record }, host.peer);
  for (await idle(watcher); watcher.summary().counts.queued > 0; await idle(watcher)) {
    if (clock.now() > 300_000) delete host.stallsAt;
    await clock.advance(10_000);
  }
  expect([watcher.summary().counts.seeded, glance.use.opened]).toEqual([1, []]);
});

test('checks a forged offer only once when the cache is full, no matter how often the host resends it', async () => {
  const { glance, watcher, ask, addHost, clock, logged, shelved } = await start(0);
  const key = glance.add(diskOf(1), shelved());
  const { peer, record } = await validOffer(addHost(), { ...key, dedupScope: RED }, diskOf(2));
  for (const state of ['working', 'refused', 'refused']) {
    expect(await ask({ kind: 'offer', key, offer: { ...record, hash: key.hash } }, peer)).toMatchObject({ state });
    await idle(watcher);
    await clock.advance(10_000);
  }
  expect(logged('offer rejected')).toHaveLength(1);
});

test('reads only recent snapshots with a hash in the background, each once and only into free space', async () => {
  const { glance, watcher, cache, shelved, list } = await start(2 * IMAGE_BYTES);
  glance.add(diskOf(1), shelved(31));
  const { ref } = glance.add(diskOf(2), { ...PUBLIC, os_hash_value: null });
  const recent = [3, 4, 5].map((seed) => glance.add(diskOf(seed), shelved(29)).ref);
  await list();
  expect(glance.use.opened).toEqual(recent.slice(0, 2));
  expect(watcher.table.images().filter(({ problem }) => problem)).toMatchObject([{ ref, problem: 'no-hash' }]);
  await cache.evict(0);
  await list();
  expect(glance.use.opened).toEqual(recent);
});

test('retains an image read for a host until it is delivered, and does not read the next one if both do not fit', async () => {
  const { glance, watcher, delivered, read, clock, shelved, wait } = await start(1.5 * IMAGE_BYTES);
  const first = glance.add(diskOf(1), shelved(180));
  const second = glance.add(diskOf(2), shelved(180));
  expect([await wait(first), await wait(second)]).toEqual(['signed', 'refused']);
  expect(watcher.table.find(second.ref)?.problem).toBe('no-capacity');
  expect((await read(first.ref)).equals(diskOf(1))).toBe(true);
  delivered.add(first.ref);
  await clock.advance(10_000);
  expect([await wait(second), await wait(first)]).toEqual(['signed', 'signed']);
  expect(glance.use.opened).toEqual([first.ref, second.ref]);
});

test.for([1, 2])('when %i of two waiting hosts leave, reads the image only if one remains', async (leaving) => {
  const { glance, watcher, ask, shelved, list } = await start(Infinity);
  const gate = Promise.withResolvers<void>();
  glance.faults.readWaitsFor = gate.promise;
  await ask({ kind: 'await', key: glance.add(diskOf(1)) }); // occupies the only read slot
  await expect.poll(() => glance.use.opened).toHaveLength(1);
  const key = glance.add(diskOf(2), shelved());
  for (const host of ['a', 'b'])
    expect(await ask({ kind: 'await', key }, host)).toMatchObject({ aheadBytes: 2 * IMAGE_BYTES, storeBytes: 0 });
  for (const host of ['a', 'b'].slice(0, leaving)) await ask({ kind: 'leave', key }, host);
  gate.resolve();
  await idle(watcher);
  await list();
  expect(glance.use.opened.includes(key.ref)).toBe(leaving === 1);
});

test('keeps hosts waiting for as long as the Glance store is unavailable', async () => {
  const { glance, watcher, ask, clock, wait } = await start(Infinity);
  const key = glance.add(diskOf(1));
  glance.faults.read = new CodedError('ORIGIN_UNAVAILABLE', 'HTTP 503');
  await ask({ kind: 'await', key });
  for (let seconds = 0; seconds < 300; seconds += 10) {
    await idle(watcher);
    expect(await ask({ kind: 'await', key })).toMatchObject({ state: 'working', awaitsStore: true });
    await clock.advance(10_000);
  }
  delete glance.faults.read;
  expect(await wait(key)).toBe('signed');
});

test.for([
  { hasRanges: true, breaksAfter: [1, 0, 0, 70_000, 5, 100_000], lostBytes: 0 },
  { hasRanges: false, breaksAfter: [70_000, 100_000], lostBytes: 170_000 },
])(
  'resumes an interrupted read only if the store supports range requests (ranges: $hasRanges)',
  async ({ lostBytes, ...link }) => {
    const { glance, read, wait } = await start(Infinity);
    Object.assign(glance.link, link);
    const key = glance.add(diskOf(1));
    expect(await wait(key)).toBe('signed');
    expect(glance.link.sentBytes).toBe(IMAGE_BYTES + lostBytes);
    expect((await read(key.ref)).equals(diskOf(1))).toBe(true);
  },
);

test.for([
  { dataMib: 1, stage: 'seeded' },
  { dataMib: 48, stage: 'skipped' },
])(
  'needs space only for the $dataMib MiB of data in a public raw-format image, and reads the image only once',
  async ({ dataMib, stage }) => {
    const { glance, watcher, list } = await start(6 * MIB);
    const { ref } = glance.add(Buffer.concat([diskOf(1, dataMib * MIB)], 48 * MIB), PUBLIC);
    await list();
    expect(watcher.table.find(ref)?.stage).toBe(stage);
    expect(glance.use.opened).toEqual([ref]);
  },
);

test('chunks snapshots after their base image on first startup', async () => {
  const { glance, cache, shelved, list } = await start(Infinity);
  const base = glance.add(diskOf(1), PUBLIC);
  for (const seed of [2, 3, 4])
    glance.add(Buffer.concat([diskOf(1), diskOf(seed)]), { ...shelved(), owner: `p${seed}`, base_image_ref: base.ref });
  await list();
  expect(cache.usage().cachedBytes).toBe(4 * IMAGE_BYTES);
});

test('stops community images from using the space needed by a snapshot that a host is waiting for', async () => {
  const { glance, list, wait } = await start(4 * IMAGE_BYTES);
  for (const seed of [1, 2, 3, 4, 5]) glance.add(diskOf(seed), { visibility: 'community' });
  await list();
  expect(await wait(glance.add(diskOf(6)))).toBe('signed');
  await list();
  expect(glance.use.opened).toHaveLength(4);
});
