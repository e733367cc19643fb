import { imageLocator, signTombstone, TOMBSTONE_MS } from '@quarry/content';
import type { Signer } from '@quarry/content';
import { silentLogger } from '@quarry/runtime';
import { imageChannel } from '@quarry/tracker';
import { describe, expect, test } from 'vitest';
import { recordsAnswer } from '../../src/images/blob-messages.ts';
import { topicOfRef } from '../../src/images/records.ts';
import { createTombstones } from '../../src/images/tombstones.ts';
import { createImageWorld, give, imageOf, partsOf, recordOf, resolve, trust } from './image-world.ts';
import type { TestImage } from './image-world.ts';

const NOT_FOUND = { manifest: undefined, packs: [] };

async function setUp(image: TestImage) {
  const world = createImageWorld();
  const [seeder, other, holder] = [await world.add('seeder'), await world.add('made'), await world.add('has')];
  const [requester, hostile] = [await world.add('asks'), world.addHostile('bad')];
  const record = await give(other, image);
  await give(holder, image, record);
  await world.settle();
  const report = { key: image.key, publishers: [record.publisher] };
  const sign = async (signer: Signer, atMs = Math.floor(world.clock.wallMs())) => ({
    locator: imageLocator(image.key),
    signed: (await signTombstone(image.key, atMs, signer)).signed,
  });
  return { world, seeder, other, holder, requester, hostile, record, report, sign };
}

describe.each([true, false])('tombstoned image (private: %s)', (isPrivate) => {
  const image = imageOf('image', { isPrivate });
  const { key } = image;

  test('deletes a tombstoned image on every host that has it', async () => {
    const { world, seeder, other, holder, requester, hostile, record, report } = await setUp(image);
    for (let times = 0; times < 2; times += 1) {
      await seeder.images.publishTombstone(key);
      await world.settle();
    }
    // The test hosts never actually delete the record, so each new tombstone triggers another attempt.
    const reports = [report, report];
    expect([other.tombstoned, holder.tombstoned, requester.tombstoned]).toEqual([reports, reports, []]);
    expect([hostile.notices, requester.images.stats().tombstones]).toEqual([[], 0]);
    expect([holder.images.hasTombstone(record), holder.images.hasTombstone(key)]).toEqual([true, true]);
    expect(await world.run(resolve(requester, image))).toEqual(NOT_FOUND);
  });

  test('does not serve a tombstoned image, even to a host that found its record earlier', async () => {
    const { world, seeder, other, requester, hostile } = await setUp(image);
    await world.run(requester.images.findRecords(key.ref, key));
    await seeder.images.publishTombstone(key);
    await world.settle();
    expect(await world.run(requester.images.findManifest(image.manifest.id))).toBeUndefined();
    const request = { topic: imageLocator(key), id: image.manifest.id };
    for (const call of ['records', 'manifest'])
      expect(await world.run(hostile.sendQuery(other, call, request))).toHaveLength(0);
  });

  test('rejects a tombstoned image from a host that still serves it', async () => {
    const { world, seeder, requester, hostile, record } = await setUp(image);
    hostile.answer('records', () => recordsAnswer.encode({ records: [record] }));
    hostile.send({
      announcements: [imageLocator(key), topicOfRef(key.ref)].map((topic) => ({ topic, hasRecord: true })),
    });
    await seeder.images.publishTombstone(key);
    await world.settle();
    expect(await world.run(requester.images.findRecords(key.ref, isPrivate ? key : {}))).toEqual([]);
  });

  test('applies a tombstone on hosts that were offline or receive the image later, even after a tracker restart', async () => {
    const { world, seeder, holder, requester, record, report } = await setUp(image);
    holder.kill();
    await seeder.images.publishTombstone(key);
    await world.settle();
    seeder.kill();
    await world.add('seeder');
    await world.settle(5000);
    const back = await world.add('has', { catalog: holder.catalog });
    await give(requester, image, record);
    await world.settle();
    expect([back.tombstoned, requester.tombstoned]).toEqual([[report], [report]]);
  });

  test('allows a seeder to republish a tombstoned image', async () => {
    const { world, seeder, requester } = await setUp(image);
    await seeder.images.publishTombstone(key);
    await world.settle();
    await give(seeder, image, await recordOf(image, seeder.signer, Math.floor(world.clock.wallMs())));
    await world.settle();
    expect(await world.run(resolve(requester, image))).toEqual(partsOf(image));
  });

  if (isPrivate)
    test('a later offer does not revive a tombstoned private image', async () => {
      const { world, seeder, holder } = await setUp(image);
      await seeder.images.publishTombstone(key);
      await world.settle();
      expect(holder.images.hasTombstone(await recordOf(image, holder.signer, Math.floor(world.clock.wallMs())))).toBe(
        true,
      );
    });

  test('a tombstone does not affect a different image with the same reference', async () => {
    const { world, seeder, holder } = await setUp(image);
    await seeder.images.publishTombstone(imageOf('image', { isPrivate, version: 1 }).key);
    await world.settle();
    expect(holder.tombstoned).toEqual([]);
  });

  test('ignores a tombstone signed by a node, even on that node itself', async () => {
    const { world, other, holder, requester, hostile, sign } = await setUp(image);
    await holder.catalog.putRecord(await recordOf(image, hostile.signer));
    hostile.send({ tombstones: [await sign(hostile.signer)] });
    await other.images.publishTombstone(key);
    await world.settle();
    expect([holder.tombstoned, other.tombstoned]).toEqual([[], []]);
    expect(await world.run(resolve(requester, image))).toEqual(partsOf(image));
  });
});

describe('tombstone', () => {
  const image = imageOf('image');
  const locator = imageLocator(image.key);

  test('reports all records of a tombstoned image in a single callback', async () => {
    const { world, seeder, holder } = await setUp(image);
    await give(holder, image, await recordOf(image, holder.signer));
    await seeder.images.publishTombstone(image.key);
    await world.settle();
    expect(holder.tombstoned.map(({ publishers }) => publishers.length)).toEqual([2]);
  });

  test.each(['host', 'tracker'])(
    'accepts a tombstone relayed by a %s only if its signature is valid',
    async (relay) => {
      const { world, seeder, holder, hostile, sign, report } = await setUp(image);
      let send = (tombstone: Awaited<ReturnType<typeof sign>>): void => hostile.send({ tombstones: [tombstone] });
      if (relay === 'tracker') {
        seeder.kill();
        const tracker = world.addHostile('a', {}, (own) =>
          own.serve(imageChannel, (context) => {
            send = (tombstone) => context.send(holder.peer, { tombstones: [tombstone], answer: undefined });
            return { update() {} };
          }),
        );
        // Run the seeder briefly so that the hosts learn about the new member, which then takes over as tracker.
        const again = await world.add('seeder');
        await world.settle(8000);
        again.kill();
        await world.settle(5000);
        expect(holder.client.current()?.peer).toBe(tracker.peer);
      }
      const real = await sign(seeder.signer);
      const ofOther = await signTombstone(imageOf('other').key, Math.floor(world.clock.wallMs()), seeder.signer);
      const forged = [
        (await sign({ ...hostile.signer, publicKey: seeder.signer.publicKey })).signed,
        ofOther.signed,
        real.signed.subarray(0, -1),
        ...Array.from(real.signed, (_, at) => real.signed.map((byte, i) => (i === at ? byte ^ 1 : byte))),
      ];
      for (const signed of forged) send({ locator, signed });
      await world.settle();
      expect(holder.tombstoned).toEqual([]);
      send(real);
      await world.settle();
      expect(holder.tombstoned).toEqual([report]);
    },
  );

  test('a tombstone expires after one day, even if it is resent', async () => {
    const { world, seeder, holder, hostile, record, sign } = await setUp(image);
    const dayAgoMs = Math.floor(world.clock.wallMs()) - TOMBSTONE_MS;
    hostile.send({ tombstones: [await sign(seeder.signer, dayAgoMs)] });
    await world.settle();
    expect(holder.tombstoned).toEqual([]);
    hostile.send({ tombstones: [await sign(seeder.signer, dayAgoMs + 2000)] });
    await world.settle();
    expect(holder.images.hasTombstone(record)).toBe(true);
    await world.settle(2000);
    expect([holder.images.hasTombstone(record), holder.images.stats().tombstones]).toEqual([false, 0]);
  });

  test('limits the tombstones stored for a malicious host, so that they cannot displace a valid one', async () => {
    const { world, seeder, requester, hostile, record, report } = await setUp(image);
    const locatorOf = (at: number) => String(at).padStart(64, '0') as typeof locator;
    const flood = (each: (at: number) => typeof locator): void => {
      for (let from = 0; from < 3000; from += 1000) {
        const numbers = Array.from({ length: 1000 }, (_, at) => from + at);
        hostile.send({ tombstones: numbers.map((at) => ({ locator: each(at), signed: Buffer.from(String(at)) })) });
      }
    };
    await seeder.images.publishTombstone(image.key);
    await world.settle();
    flood(locatorOf);
    flood(() => locator);
    await world.settle(); // let the lookup rate limit recover
    const topics = [locatorOf(0), locatorOf(2999), locator];
    hostile.send({ lookups: topics.map((topic, id) => ({ id, topic, wants: 'tombstones' })) });
    await give(requester, image, record);
    await world.settle();
    expect(requester.tombstoned).toEqual([report]);
    expect(hostile.notices.map(({ answer }) => answer?.tombstones.length)).toEqual([0, 1, 5]);
  });
});

test('a host stores only the tombstones of the last day, however long it runs', async () => {
  const world = createImageWorld();
  const { signer } = await world.add('seeder');
  const hourMs = 3_600_000;
  let wallMs = 0;
  const deps = { clock: { wallMs: () => wallMs }, logger: silentLogger, trust };
  const tombstones = createTombstones(deps, { recordsOf: () => [], onTombstoned() {} });
  for (let hour = 0; hour < 72; hour += 1) {
    wallMs = hour * hourMs;
    const { key } = imageOf(`image-${hour}`);
    tombstones.receive(key, (await signTombstone(key, wallMs, signer)).signed);
  }
  wallMs = 0; // reveals any expired tombstones that are still stored
  expect(tombstones.all()).toHaveLength(TOMBSTONE_MS / hourMs);
});
