// Tests when a host automatically deletes images. Uses a real seeder, a virtual clock and an in-memory network.
import { asImage, authorityOf, dedupScope, imageRef, publicScope, signImageRecord } from '@quarry/content';
import type { ImageKey, PeerId, Signer } from '@quarry/content';
import { sampleManifest } from '@quarry/content/conformance';
import { createMemoryImageCatalog, createMemoryPackCache } from '@quarry/content/memory';
import { createSeededRandom, silentLogger } from '@quarry/runtime';
import { expect, onTestFinished, test, vi } from 'vitest';
import { startGlanceSeeder } from '../../../seeder/test/watch/watching-seeder.ts';
import { createMemoryNetworks } from '../../../tracker/test/support/memory-network.ts';
import type { LeaseState } from '../../src/images/decide-leases.ts';
import { createImageLifecycle } from '../../src/images/image-lifecycle.ts';
import { requestLeases, serveLeases } from '../../src/images/lease-calls.ts';
import { Leases } from '../../src/images/leases.ts';
import { createMetrics } from '../../src/metrics/metrics.ts';
import { openLocalPins } from '../support/local-pins.ts';
import { createSigner } from '../support/signer.ts';
import { publish, sourceKey } from '../support/raw-image-host.ts';

const MINUTE_MS = 60_000;
const DAY_MS = 86_400_000;
const addressOf = (peer: string) => ({ peer: peer as PeerId, addresses: [] });

async function createWorld() {
  const seeder = await startGlanceSeeder();
  const { glance, signer, trust } = seeder;
  const facts = { day: 0, isInUse: false, isPartitioned: false, awaitsListing: false, seeders: ['seeder'] };
  const clock = { ...seeder.clock, wallMs: () => seeder.clock.wallMs() + facts.day * DAY_MS };
  const networks = createMemoryNetworks(clock);
  networks.isPartitioned = () => facts.isPartitioned;
  const serve = (name: string, role: 'seeder' | 'node', answer = seeder.watcher.handleLease): void => {
    const network = networks.add(name as PeerId, { role, name, zone: '' });
    if (answer) serveLeases({ network, signer, clock }, answer, () => facts.awaitsListing);
  };
  serve('seeder', 'seeder');
  const disk = { cache: createMemoryPackCache(), catalog: createMemoryImageCatalog() };
  const network = networks.add('host' as PeerId);
  const host = { ...disk, network, clock, trust, logger: silentLogger, pins: await openLocalPins(disk) };
  const others = { metrics: createMetrics(), hasLostRecords: () => false, glance: undefined, swarm: {} as never };
  const deps = {
    ...host,
    images: createImageLifecycle({ ...host, ...others }),
    seeders: () => facts.seeders.map(addressOf),
    isInUse: () => facts.isInUse,
    isCacheFailing: () => false,
    save: async (state: LeaseState) => void (saved = state),
  };
  let saved: LeaseState | undefined;
  let running = new AbortController();
  onTestFinished(() => running.abort());
  let count = 0;
  return {
    ...host,
    glance,
    facts,
    serve,
    seederKey: authorityOf(signer),
    foundHidden: seeder.foundHidden,
    /** Adds a private image to Glance, and caches the given `parts` of it on the host. */
    add: async (
      parts: readonly ('image' | 'rawImage')[] = ['image', 'rawImage'],
      author: Signer = signer,
    ): Promise<ImageKey> => {
      count += 1;
      const key = sourceKey(count);
      glance.add(createSeededRandom(count).bytes(1000), { os_hash_algo: 'sha256', os_hash_value: key.hash.value });
      for (const part of parts) await publish({ ...host, signer: author }, count, part);
      return key;
    },
    /** Adds a community image to Glance, and its record to the host. */
    addPublic: async (author: Signer = signer) => {
      count += 1;
      const key = glance.add(createSeededRandom(count).bytes(1000), { visibility: 'community' });
      const fields = { ...key, dedupScope: publicScope, manifest: sampleManifest(1).id, publishedAtMs: 0 };
      const record = await signImageRecord(fields, author);
      await disk.catalog.putRecord(record);
      return { ...key, record };
    },
    restart: async (): Promise<Leases> => {
      running.abort();
      running = new AbortController();
      const leases = new Leases(deps, saved, running);
      leases.start();
      await clock.advance(MINUTE_MS);
      return leases;
    },
    left: async () => [...new Set(await Array.fromAsync(disk.catalog.listRecords(), (one) => asImage(one).ref))].sort(),
  };
}

test('removes a deleted image with its raw image and pin within ten minutes, and retains a live image indefinitely', async () => {
  const { add, restart, left, glance, pins, cache, clock, facts } = await createWorld();
  const living = await add(['rawImage']);
  const pinned = await add();
  const rawImageOnly = await add(['rawImage']);
  await pins.pinLocal({ image: pinned.ref, manifest: sampleManifest(1).id });
  await restart();
  for (const { ref } of [pinned, rawImageOnly]) glance.remove(ref);
  for (facts.day of [0, 100, 200]) {
    await clock.advance(10 * MINUTE_MS);
    expect([await left(), [...cache.inventory()].length, pins.list()]).toEqual([[living.ref], 1, []]);
  }
});

test('after reconnecting, removes an image whose deletion the host missed, once the image is no longer in use', async () => {
  const { add, restart, left, glance, clock, facts } = await createWorld();
  const { ref } = await add();
  const leases = await restart();
  glance.remove(ref);
  facts.isInUse = true;
  leases.renewNow();
  await clock.advance(MINUTE_MS);
  expect(await left()).toEqual([ref]);
  facts.isInUse = false;
  await clock.advance(MINUTE_MS);
  expect(await left()).toEqual([]);
});

test.for([1, 5, 13])(
  'without a seeder, private images expire after 14 days even if the host restarts every %i days',
  async (step) => {
    const { add, restart, left, catalog, clock, facts } = await createWorld();
    const open = { ...sourceKey(9), dedupScope: publicScope, manifest: sampleManifest(1).id, publishedAtMs: 0 };
    await catalog.putRecord(await signImageRecord(open, createSigner()));
    await add();
    await restart();
    await add(['rawImage']); // the host crashes before it saves a lease for this image
    await add(['image'], createSigner());
    facts.isPartitioned = true;
    for (facts.day = step; facts.day < 14; facts.day += step) await restart();
    await restart();
    expect(await left()).toHaveLength(4);
    if (step === 1) await restart();
    else await clock.advance(10 * MINUTE_MS);
    expect(await left()).toEqual([open.ref]);
  },
);

test('images survive a forward clock jump if a seeder responds late, and a backward jump extends no lease', async () => {
  const { add, restart, left, clock, facts } = await createWorld();
  await add();
  const offer = await add(['image'], createSigner());
  await restart();
  Object.assign(facts, { day: 1000, isPartitioned: true });
  const leases = await restart();
  leases.renewNow();
  await clock.advance(8 * MINUTE_MS);
  facts.isPartitioned = false;
  leases.noteAccepted(offer);
  await clock.advance(30 * MINUTE_MS);
  expect(await left()).toHaveLength(2);
  facts.isPartitioned = true;
  for (facts.day of [0, 15]) await clock.advance(30 * MINUTE_MS);
  expect(await left()).toEqual([]);
});

test('retains an image that Glance hides or has lost, and retains all images while Glance is failing', async () => {
  const { add, restart, left, glance, foundHidden, clock } = await createWorld();
  const { ref } = await add();
  glance.hidden.add(ref);
  await restart();
  expect(foundHidden).toEqual([ref]);
  glance.api.presenceOf = async () => ({ kind: 'absent' });
  await clock.advance(30 * MINUTE_MS);
  glance.api.presenceOf = () => Promise.reject(new Error('HTTP 503'));
  await clock.advance(30 * MINUTE_MS);
  expect(await left()).toEqual([ref]);
});

test('follows the first seeder that returns a definite verdict, and ignores a node that poses as a seeder', async () => {
  const { add, restart, left, serve, glance, facts, clock } = await createWorld();
  const living = await add();
  glance.remove((await add()).ref);
  serve('hostile', 'node', () => 'refused');
  serve('blind', 'seeder', () => 'unknown');
  serve('stuck', 'seeder', () => 'pending');
  facts.seeders = ['hostile', 'dead', 'blind', 'stuck', 'seeder'];
  await restart();
  await clock.advance(5 * MINUTE_MS);
  expect(await left()).toEqual([living.ref]);
});

test('deletes the images that stopped being public while the host was off, and withholds them until it knows', async () => {
  const { addPublic, restart, left, glance, facts, clock } = await createWorld();
  const [kept, deleted, hidden] = [await addPublic(), await addPublic(), await addPublic()];
  glance.remove(deleted.ref);
  glance.hidden.add(hidden.ref);
  for (const fields of [{ visibility: 'private' }, { visibility: 'shared' }, { status: 'deactivated' }])
    glance.change((await addPublic()).ref, fields);
  Object.assign(facts, { day: 30, awaitsListing: true });
  const leases = await restart();
  expect([leases.isUnconfirmed(kept.record), await left()]).toEqual([true, expect.objectContaining({ length: 6 })]);
  facts.awaitsListing = false;
  await clock.advance(MINUTE_MS);
  expect([leases.isUnconfirmed(kept.record), await left()]).toEqual([false, [kept.ref]]);
});

test('keeps sharing a public image for as long as Glance fails or no seeder responds', async () => {
  const { addPublic, restart, left, glance, facts } = await createWorld();
  const { ref, record } = await addPublic();
  glance.api.presenceOf = () => Promise.reject(new Error('HTTP 503'));
  await restart();
  facts.isPartitioned = true;
  for (facts.day of [20, 40]) expect((await restart()).isUnconfirmed(record)).toBe(false);
  expect(await left()).toEqual([ref]);
});

test('deletes a private image that one seeder knows as purged, unless another has restored it', async () => {
  const { add, restart, left, serve, facts } = await createWorld();
  const { ref } = await add();
  serve('purging', 'seeder', () => 'purged');
  facts.seeders = ['purging', 'seeder'];
  await restart();
  expect(await left()).toEqual([ref]);
  facts.seeders = ['purging', 'dead'];
  await restart();
  expect(await left()).toEqual([]);
});

test('a public record that no seeder has signed for the image causes no Glance request', async () => {
  const world = await createWorld();
  const [own, signed] = [await world.addPublic(createSigner()), await world.addPublic()];
  const images = [own, signed].map(({ record }) => ({ key: own, secret: undefined, publicRecord: record }));
  const answers = requestLeases(world, addressOf('seeder'), images, new AbortController());
  const verdicts = Array.fromAsync(answers, ([, verdict]) => verdict);
  await world.clock.advance(MINUTE_MS);
  expect([await verdicts, world.glance.use.presences]).toEqual([['unknown', 'unknown'], 0]);
});

test("a lease request without the image's secret reveals nothing about the image and causes no Glance request", async () => {
  const world = await createWorld();
  const deleted = await world.add([]);
  const keys = [deleted, await world.add([]), sourceKey(9), { ...deleted, ref: imageRef('../x') }];
  world.glance.remove(deleted.ref);
  const fields = { ...deleted, dedupScope: dedupScope('project:a'), manifest: sampleManifest(1).id, publishedAtMs: 0 };
  const { secret: forged } = await signImageRecord(fields, createSigner());
  const images = keys.flatMap((key) => [forged, undefined].map((secret) => ({ key, secret })));
  const answers = requestLeases(world, addressOf('seeder'), images, new AbortController());
  const verdicts = Array.fromAsync(answers, ([, verdict]) => verdict);
  await world.clock.advance(MINUTE_MS);
  expect([new Set(await verdicts), world.glance.use.presences]).toEqual([new Set(['unknown']), 0]);
});

test('costs a restarted seeder no signatures or lookups until its first listing has finished', async () => {
  const { add, restart, facts, clock, seederKey, glance } = await createWorld();
  await add();
  await add();
  const sign = vi.spyOn(seederKey, 'sign');
  facts.awaitsListing = true;
  const leases = await restart();
  expect([sign.mock.calls.length, glance.use.presences]).toEqual([0, 0]);
  facts.awaitsListing = false;
  await clock.advance(MINUTE_MS);
  await leases.settled();
  expect(glance.use.presences).toBe(2);
});
