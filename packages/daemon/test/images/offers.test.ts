// Tests a host that offers its snapshot to a real seeder. The host and the seeder have separate virtual clocks.
import type { ImageKey, PeerId } from '@quarry/content';
import type { SignRequest } from '@quarry/download';
import { removeImage } from '@quarry/image';
import { CodedError, createLifecycle, createSeededRandom } from '@quarry/runtime';
import { expect, onTestFinished, test } from 'vitest';
import { readImage } from '../../../image/test/support/read-image.ts';
import { createDownloadTable } from '@quarry/download/history';
import { createCacheBackedSwarm } from '../../../image/test/support/cache-backed-swarm.ts';
import { RED, strayPacks, validOffer } from '../../../seeder/test/signing/offering.ts';
import { idle, startGlanceSeeder } from '../../../seeder/test/watch/watching-seeder.ts';
import { startOffers, type OffersDeps } from '../../src/images/offers.ts';

const HOUR_MS = 3_600_000;
const bytes = createSeededRandom(1).bytes(200_000);

async function start(fields: Record<string, unknown> = {}) {
  const seeder = await startGlanceSeeder();
  const host = seeder.addHost();
  const key: ImageKey = seeder.glance.add(bytes, fields);
  const link = { state: 'up' as 'up' | 'silent' | 'no seeder', requests: 0 };
  const swarm: OffersDeps['swarm'] = {
    ...createCacheBackedSwarm(host.cache, [seeder]),
    fetch: () => expect.fail('unexpected fetch: the host already has all chunks'),
    seedersFor: () => (link.state === 'no seeder' ? [] : ['seeder' as PeerId]),
    reportUpload: (ref) => seeder.watcher.noteUpload(ref),
    async askSeeder(_, request: SignRequest) {
      link.requests += 1;
      if (link.state === 'silent') throw new CodedError('SWARM_UNREACHABLE', 'no connection');
      return await seeder.ask(request, host.peer);
    },
  };
  const records = () => host.catalog.findRecords(key.ref);
  return {
    seeder,
    host,
    key,
    link,
    records,
    shelve: async () => (await validOffer(host, { ...key, dedupScope: RED }, bytes)).record,
    /** Simulates a start of the host's daemon. */
    run: async () => {
      const lifecycle = createLifecycle();
      onTestFinished(() => lifecycle.close());
      await startOffers(
        {
          ...host,
          swarm,
          trust: seeder.trust,
          downloads: createDownloadTable(host),
          cacheBudget: { noteUpload() {} },
          leases: { noteAccepted() {} },
        },
        lifecycle,
      );
      return lifecycle;
    },
    untilEnded: async (): Promise<void> => {
      const isOffered = async () =>
        (await records()).some(({ publisher }) => publisher.join() === host.signer.publicKey.join());
      while (await isOffered()) await host.clock.advance(1000);
    },
  };
}

test('an offer is replaced by a signed record of the same manifest, without reading from the Glance store', async () => {
  const { seeder, host, link, records, shelve, run, untilEnded } = await start();
  await run();
  const { manifest, ref } = await shelve();
  await untilEnded();
  expect(await records()).toMatchObject([{ manifest, publisher: seeder.signer.publicKey }]);
  expect((await readImage(host, await seeder.manifestOf(ref))).equals(bytes)).toBe(true);
  expect(seeder.glance.use.opened).toEqual([]);
  const { requests } = link;
  await host.clock.advance(HOUR_MS);
  expect(link.requests).toBe(requests);
});

test.for(['silent', 'no seeder'] as const)(
  'an offer survives a restart while it cannot be delivered (%s)',
  async (state) => {
    const { seeder, host, link, records, shelve, run, untilEnded } = await start();
    link.state = state;
    const first = await run();
    const offer = await shelve();
    await host.clock.advance(60_000);
    await first.close();
    await run();
    await host.clock.advance(60_000);
    expect(await records()).toEqual([offer]);
    link.state = 'up';
    await untilEnded();
    expect(await records()).toMatchObject([{ manifest: offer.manifest, publisher: seeder.signer.publicKey }]);
  },
);

test.for([
  ['ORIGIN_NOT_FOUND', 45],
  ['ORIGIN_UNAVAILABLE', 600],
  ['saving', 600],
  ['queued', 600],
] as const)(
  'an offer is signed without reading from the Glance store, even if Glance reports %s to the seeder for %i s',
  async ([fault, faultSeconds]) => {
    const { seeder, host, key, records, shelve, run, untilEnded } = await start({ image_type: 'snapshot' });
    const { glance } = seeder;
    const { presenceOf, showMetadata } = glance.api;
    const { metadata } = await showMetadata(key.ref);
    const older = {
      metadata: { ...metadata, status: fault, imageBytes: undefined, hash: undefined },
      image: undefined,
    };
    glance.api.showMetadata = async () =>
      fault.startsWith('ORIGIN') ? Promise.reject(new CodedError(fault, fault)) : older;
    glance.api.presenceOf = async () => ({ kind: 'absent' });
    await run();
    const offer = await shelve();
    for (let seconds = 0; seconds < faultSeconds; seconds += 1) {
      await host.clock.advance(1000);
      await seeder.clock.advance(1000);
    }
    Object.assign(glance.api, { presenceOf, showMetadata });
    await seeder.watcher.pollNow();
    await seeder.clock.advance(5000);
    await idle(seeder.watcher);
    await untilEnded();
    expect(await records()).toMatchObject([{ manifest: offer.manifest, publisher: seeder.signer.publicKey }]);
    expect(glance.use.opened).toEqual([]);
  },
);

test('withdraws the offer of an image that was deleted from Glance, and removes its chunks', async () => {
  const { seeder, host, key, records, shelve, run, untilEnded } = await start();
  await shelve();
  seeder.glance.remove(key.ref);
  await run();
  await untilEnded();
  expect(await records()).toEqual([]);
  expect([...host.cache.inventory()]).toEqual([]);
});

test('stops offering an image that the host has deleted', async () => {
  const { host, key, link, shelve, run } = await start();
  link.state = 'silent';
  await run();
  await shelve();
  await host.clock.advance(10_000);
  await removeImage(host, key.ref);
  const { requests } = link;
  await host.clock.advance(HOUR_MS);
  expect(requests).toBeGreaterThan(1);
  expect(link.requests).toBe(requests);
});

test('keeps a refused offer and retries it infrequently', async () => {
  const { seeder, host, key, link, records, shelve, run } = await start();
  seeder.glance.hidden.add(key.ref);
  const offer = await shelve();
  await run();
  while (link.requests < 20) await host.clock.advance(60_000);
  expect(host.clock.now()).toBeGreaterThan(HOUR_MS);
  expect(await records()).toEqual([offer]);
});

test("if the seeder has signed a different manifest, the host copies its chunks into that manifest's packs", async () => {
  const { seeder, host, key, records, shelve, run, untilEnded } = await start();
  await seeder.ask({ kind: 'await', key });
  await idle(seeder.watcher);
  const signed = await seeder.manifestOf(key.ref);
  expect((await shelve()).manifest).not.toBe(signed.id);
  await run();
  await untilEnded();
  expect(await records()).toMatchObject([{ manifest: signed.id, publisher: seeder.signer.publicKey }]);
  expect((await readImage(host, signed)).equals(bytes)).toBe(true);
  expect(await strayPacks(host)).toEqual([]);
});
