import { encodeManifest, encodePackDescriptor, imageLocator, imageRef, signImageRecord } from '@quarry/content';
import type { ImageRecord } from '@quarry/content';
import { describe, expect, test } from 'vitest';
import { imageChannel } from '@quarry/tracker';
import { recordsAnswer } from '../../src/images/blob-messages.ts';
import { topicOfRef } from '../../src/images/records.ts';
import { createImageWorld, give, imageOf, never, partsOf, recordOf, resolve } from './image-world.ts';

const image = imageOf('debian');
const topic = imageLocator(image.key);
const answerOf = (...records: ImageRecord[]): Uint8Array => recordsAnswer.encode({ records });

async function setUp() {
  const world = createImageWorld();
  const [seeder, holder, requester] = [await world.add('seeder'), await world.add('has'), await world.add('asks')];
  await world.settle();
  return { world, seeder, holder, requester, find: () => requester.images.findRecords(image.key.ref, image.key) };
}

describe('public image lookup', () => {
  test.each(['seeder', 'holder'] as const)('finds a public image on a %s by its key and by its name', async (who) => {
    const hosts = await setUp();
    const { world, requester } = hosts;
    const record = await give(hosts[who], image);
    await world.settle();
    const { value, ms } = await world.timed(resolve(requester, image));
    expect(value).toEqual(partsOf(image));
    expect(ms).toBeLessThan(20);
    expect(await world.run(requester.images.findRecords(image.key.ref))).toEqual([record]);
  });

  test('returns an empty result immediately, without dialing, if no host has the image anymore', async () => {
    const { world, holder, find } = await setUp();
    await give(holder, image);
    await world.settle();
    await holder.catalog.removeRecords(image.key.ref);
    await world.settle();
    const { dials } = world.networks;
    const { value, ms } = await world.timed(find());
    expect([value, ms < 20, world.networks.dials]).toEqual([[], true, dials]);
  });

  test('finds a public image during a tracker takeover, and from a host that has no tracker yet', async () => {
    const { world, seeder, holder, find } = await setUp();
    const record = await give(holder, image);
    const late = await world.add('new');
    await world.settle(0);
    seeder.kill();
    expect(await world.run(find())).toEqual([record]);
    late.kill();
    await world.add('seeder');
    await world.settle(5000);
    const next = await world.add('next');
    expect(next.client.current()).toBeUndefined();
    expect(await world.run(resolve(next, image))).toEqual(partsOf(image));
  });
});

test("lists the seeders' public records, or the nodes' records if there is no seeder", async () => {
  const { world, seeder, holder, requester } = await setUp();
  const record = await give(holder, image);
  await give(seeder, imageOf('secret', { isPrivate: true }));
  for (let at = 0; at < 3; at += 1) {
    await seeder.catalog.putRecord(await signImageRecord({ ...record, ref: imageRef(`image-${at}`) }, seeder.signer));
  }
  const listed = await world.run(requester.images.listRecords());
  expect(listed.filter(({ ref }) => ref.startsWith('image-'))).toHaveLength(3);
  expect(listed).toHaveLength(3);
  seeder.kill();
  expect(await world.run(requester.images.listRecords())).toEqual([record]);
});

describe('trusted versus forged records', () => {
  test.each([10, 900, 4000])(
    'prefers a trusted record over a faster forged one when the seeder takes %i ms',
    async (ms) => {
      const world = createImageWorld();
      const secret = imageOf('snapshot', { isPrivate: true });
      const seeder = await world.add('seeder', { mayDownload: () => world.clock.sleep(ms).then(() => true) });
      const requester = await world.add('asks');
      const forger = world.addHostile('bad');
      const record = await give(seeder, secret);
      const forged = await recordOf(imageOf('snapshot', { isPrivate: true, content: 'forged' }), forger.signer);
      await world.settle();
      forger.answer('records', () => answerOf(forged));
      forger.send({ announcements: [{ topic: imageLocator(secret.key), hasRecord: true }] });
      await world.settle();
      expect(await world.run(requester.images.findRecords(secret.key.ref, secret.key))).toEqual([record]);
    },
  );

  test('finds the trusted record when another seeder is the tracker and many malicious hosts announce the image', async () => {
    const world = createImageWorld();
    await world.add('seederA');
    const [seeder, requester] = [await world.add('seederB'), await world.add('asks')];
    const [record, forged] = [await give(seeder, image), imageOf('debian', { content: 'forged' })];
    const hostiles = world.addHostiles(30);
    await world.settle(4000);
    for (const hostile of hostiles) {
      hostile.answer('records', async () => answerOf(await recordOf(forged, hostile.signer)));
      hostile.send({ announcements: [{ topic, hasRecord: true }] });
    }
    await world.settle();
    expect(await world.run(requester.images.findRecords(image.key.ref, image.key))).toEqual([record]);
  });

  test.each([1, 5, 40])(
    'finds the trusted record on a node when %i malicious hosts announce it but send forged records',
    async (count) => {
      const { world, seeder, holder, find } = await setUp();
      const hostiles = world.addHostiles(count);
      await world.settle();
      for (const hostile of hostiles) {
        const forged = await recordOf(imageOf('debian', { content: 'forged' }), hostile.signer, 5);
        hostile.answer('records', () => answerOf(forged));
        hostile.send({ announcements: [{ topic, hasRecord: true }] });
      }
      const record = await give(holder, image, await recordOf(image, seeder.signer));
      await world.settle();
      expect(await world.run(find())).toContainEqual(record);
    },
  );
});

describe('malicious hosts that announce an image', () => {
  const delays = [0, 450, Infinity];
  test.each(delays.flatMap((ms) => [1, 40].map((count) => [count, ms] as const)))(
    'finds the real holder despite %i malicious hosts that send an empty response after %d ms',
    async (count, delayMs) => {
      const { world, holder, requester } = await setUp();
      const hostiles = world.addHostiles(count);
      await world.settle();
      for (const hostile of hostiles) {
        hostile.answer('records', () => world.clock.sleep(delayMs).then(() => new Uint8Array()));
        hostile.send({ announcements: [{ topic, hasRecord: true }] });
        void hostile.network.dial(requester.peer, []); // connected hosts are queried first
      }
      await give(holder, image);
      await world.settle();
      const { value, ms } = await world.timed(resolve(requester, image));
      expect(value).toEqual(partsOf(image));
      expect(ms).toBeLessThan(count === 1 ? 550 : 4000);
    },
  );

  test('finds the signed record even if a malicious host sends a self-signed one', async () => {
    const { world, holder, requester, find } = await setUp();
    const hostile = world.addHostile('bad');
    await world.settle();
    const forged = await recordOf(imageOf('debian', { content: 'forged' }), hostile.signer);
    hostile.answer('records', () => answerOf(forged));
    hostile.send({ announcements: [{ topic, hasRecord: true }] });
    void hostile.network.dial(requester.peer, []);
    const record = await give(holder, image);
    await world.settle();
    expect(await world.run(find())).toContainEqual(record);
  });

  const other = imageOf('other');
  test.each([
    ['records', (record: ImageRecord) => answerOf({ ...record, publishedAtMs: 7 })],
    ['records', (_: ImageRecord, foreign: ImageRecord) => answerOf(foreign)],
    ['records', () => Uint8Array.of(255, 255)],
    ['manifest', () => encodeManifest(other.manifest)],
    ['descriptor', () => encodePackDescriptor(other.descriptors[0] as never)],
  ] as const)('bans a host that sends invalid data in a %s response (%#)', async (call, corruptResponse) => {
    const { world, holder, requester } = await setUp();
    const hostile = world.addHostile('bad');
    await world.settle();
    const [record, foreign] = [await give(holder, image), await recordOf(other, hostile.signer)];
    if (call !== 'records') hostile.answer('records', () => answerOf(record));
    hostile.answer(call, () => corruptResponse(record, foreign));
    hostile.send({ announcements: [{ topic, hasRecord: true }] });
    void hostile.network.dial(requester.peer, []); // connected hosts are queried first
    await world.settle();
    expect(await world.run(resolve(requester, image))).toEqual(partsOf(image));
    expect(new Set(requester.banned)).toEqual(new Set([hostile.peer]));
  });

  test('a host that stalls after sending the record delays 40 descriptor lookups by only half a second in total', async () => {
    const { world, holder, requester } = await setUp();
    const large = imageOf('large', { packs: 40 });
    const hostile = world.addHostile('bad');
    await world.settle();
    const record = await give(holder, large);
    hostile.answer('records', () => answerOf(record));
    for (const call of ['manifest', 'descriptor']) hostile.answer(call, never);
    hostile.send({ announcements: [{ topic: imageLocator(large.key), hasRecord: true }] });
    void hostile.network.dial(requester.peer, []);
    await world.settle();
    const { value, ms } = await world.timed(resolve(requester, large));
    expect([value, ms < 600]).toEqual([partsOf(large), true]);
  });
});

test("a single host cannot fill the tracker's announcement table", async () => {
  const { world, holder, find } = await setUp();
  const [first, observer] = [world.addHostile('bad'), world.addHostile('sees')];
  await world.settle();
  const topicOf = (at: number): string => at.toString(16).padStart(64, '0');
  for (let at = 0; at < 65_536; at += 1024) {
    first.send({
      announcements: Array.from({ length: 1024 }, (_, i) => ({ topic: topicOf(at + i), hasRecord: true })),
    });
  }
  await world.settle();
  first.send({ announcements: [{ topic: topicOf(70_000), hasRecord: true }] });
  const record = await give(holder, image);
  await world.settle();
  observer.send({ lookups: [65_535, 70_000].map((id) => ({ id, topic: topicOf(id), wants: 'many' })) });
  expect(await world.run(find())).toEqual([record]);
  expect(observer.notices.map(({ answer }) => answer?.holders)).toEqual([[first.peer], []]);
});

test('the tracker sends empty responses to a host that queries too often, without affecting other hosts', async () => {
  const { world, holder, find } = await setUp();
  const hostile = world.addHostile('bad');
  const record = await give(holder, image);
  await world.settle();
  hostile.send({
    lookups: Array.from({ length: 500 }, (_, id) => ({ id, topic: topicOfRef(record.ref), wants: 'many' })),
  });
  expect(await world.run(find())).toEqual([record]);
  expect(hostile.notices.filter(({ answer }) => answer?.holders.length)).toHaveLength(128);
});

test('a record search times out after ten seconds if the tracker never responds', async () => {
  const world = createImageWorld();
  world.addHostile('seeder', {}, (tracker) => void tracker.serve(imageChannel, () => ({ update() {} })));
  const requester = await world.add('asks');
  expect(await world.timed(requester.images.findRecords(image.key.ref, image.key))).toEqual({ value: [], ms: 10_000 });
});

test("a search rejects with the signal's reason when aborted, and with SWARM_CLOSED after close", async () => {
  const { world, requester, find } = await setUp();
  const stop = new AbortController();
  const stopped = requester.images.findRecords(image.key.ref, { signal: stop.signal });
  stop.abort(new Error('stopped'));
  await expect(world.run(stopped)).rejects.toThrow('stopped');
  const running = find();
  requester.images.close();
  for (const call of [
    running,
    find(),
    requester.images.findManifest(image.manifest.id),
    requester.images.publishTombstone(image.key),
  ].map((one) => one.catch((error: unknown) => error))) {
    expect(await call).toMatchObject({ code: 'SWARM_CLOSED' });
  }
});
