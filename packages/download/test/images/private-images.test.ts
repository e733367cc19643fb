import { imageLocator, imageSecret, makeImageProof, makePackProof, publicDomain } from '@quarry/content';
import { decodeManifest, signImageRecord } from '@quarry/content';
import type { PackDescriptor } from '@quarry/content';
import { describe, expect, test } from 'vitest';
import { manifestName, topicOfRef } from '../../src/images/records.ts';
import { createImageWorld, give, imageOf, never, partsOf, resolve } from './image-world.ts';

const image = imageOf('snapshot-of-the-victim', { isPrivate: true });
const { key, manifest } = image;
const topic = imageLocator(key);
const pack = image.descriptors[0] as PackDescriptor & { readonly secret: Uint8Array };
const NOTHING = new Uint8Array();

async function setUp() {
  const world = createImageWorld();
  const [seeder, holder, requester] = [await world.add('seeder'), await world.add('has'), await world.add('asks')];
  const curious = world.addHostile('bad');
  const record = await give(holder, image);
  await world.settle();
  return { world, seeder, holder, requester, curious, record };
}

describe('a private image', () => {
  test('is found with its key, and not without it or with another one', async () => {
    const { world, requester, record } = await setUp();
    const { hash } = imageOf(key.ref, { version: 1 }).key;
    for (const query of [{}, { ...key, hash }, { ...key, imageBytes: 1 }, { ...key, domain: publicDomain }]) {
      expect(await world.run(requester.images.findRecords(key.ref, query))).toEqual([]);
    }
    expect(await world.run(requester.images.findRecords(key.ref, key))).toEqual([record]);
    expect(await world.run(resolve(requester, image))).toEqual(partsOf(image));
  });

  test('has a manifest that is found only within a minute after its record', async () => {
    const { world, seeder, requester, record } = await setUp();
    await give(seeder, image, record);
    expect(await world.run(requester.images.findManifest(manifest.id))).toBeUndefined();
    await world.run(requester.images.findRecords(key.ref, key));
    await world.settle(61_000);
    expect(await world.run(requester.images.findManifest(manifest.id))).toBeUndefined();
  });

  test.each([async () => false, () => Promise.reject(new Error('no Glance')), never])(
    'is refused if Glance does not confirm it (%#)',
    async (mayServe) => {
      const world = createImageWorld();
      const [seeder, hostile] = [await world.add('seeder', { mayServe }), world.addHostile('bad')];
      const id = manifestName(await give(seeder, image));
      const proof = makeImageProof(imageSecret(key), hostile.peer, seeder.peer);
      for (const call of ['records', 'manifest']) {
        expect(await world.run(hostile.sendQuery(seeder, call, { topic, id, proof }))).toEqual(NOTHING);
      }
    },
  );

  test('is never named in what the tracker or a false holder receives', async () => {
    const { world, seeder, holder, requester, curious, record } = await setUp();
    const heard: Uint8Array[] = [];
    world.networks.onSend = (_, to, bytes) => void ([seeder.peer, curious.peer].includes(to) && heard.push(bytes));
    for (const call of ['records', 'manifest', 'descriptor']) curious.answer(call, () => NOTHING);
    curious.send({ announcements: [{ topic, hasRecord: true }] });
    await holder.catalog.removeRecords(key.ref);
    await give(holder, image, record);
    await world.settle();
    expect(await world.run(resolve(requester, image))).toEqual(partsOf(image));
    await seeder.images.publishTombstone(key);
    await world.settle();
    const all = Buffer.concat(heard);
    expect(all.includes(topic, 0, 'hex')).toBe(true);
    const hidden = [key.hash.value, manifest.id, topicOfRef(key.ref)].map((text) => Buffer.from(text, 'hex'));
    for (const secret of [...hidden, Buffer.from(key.ref), imageSecret(key), pack.secret]) {
      expect(all.includes(Buffer.from(secret))).toBe(false);
    }
  });
});

describe('a host without the key', () => {
  test.each(['holder', 'requester'] as const)(
    'gets from the %s what it gets for an unknown image, as quickly',
    async (who) => {
      const hosts = await setUp();
      const { world, curious, record } = hosts;
      const server = hosts[who];
      await world.run(resolve(hosts.requester, image));
      await world.run(curious.network.dial(server.peer, []));
      const sendQuery = (call: string, request: object) => world.timed(curious.sendQuery(server, call, request));
      const unknown = await sendQuery('records', { topic: '1'.repeat(64) });
      expect(unknown.value).toEqual(NOTHING);
      const proofs = (make: (requester: string, server: string) => Uint8Array) => [
        undefined,
        new Uint8Array(32),
        make('has', server.peer),
        make(curious.peer, 'seeder'),
        make(server.peer, curious.peer),
      ];
      const imageProof = (requester: string, to: string) => makeImageProof(imageSecret(key), requester, to);
      const packProof = (requester: string, to: string) => makePackProof(pack.secret, { requester, server: to });
      for (const proof of proofs(imageProof)) {
        for (const about of [topic, topicOfRef(key.ref), undefined]) {
          for (const call of ['records', 'list'])
            expect(await sendQuery(call, { topic: about, proof })).toEqual(unknown);
          for (const id of [manifest.id, manifestName(record)]) {
            expect(await sendQuery('manifest', { topic: about, id, proof })).toEqual(unknown);
          }
        }
      }
      for (const proof of proofs(packProof))
        expect(await sendQuery('descriptor', { id: pack.id, proof })).toEqual(unknown);

      const proof = imageProof(curious.peer, server.peer);
      expect((await sendQuery('manifest', { topic, id: manifest.id, proof })).value).toEqual(NOTHING);
      const { value: bytes } = await sendQuery('manifest', { topic, id: manifestName(record), proof });
      expect(decodeManifest(bytes, manifest.id).id).toBe(manifest.id);
      const descriptor = await sendQuery('descriptor', { id: pack.id, proof: packProof(curious.peer, server.peer) });
      expect(descriptor.value).not.toEqual(NOTHING);
    },
  );

  test.each([
    ['curious', publicDomain],
    ['curious', manifest.domain],
    ['seeder', publicDomain],
  ] as const)(
    'gets no manifest with a record that the %s host has signed for another image in %s',
    async (who, domain) => {
      const hosts = await setUp();
      const { world, holder, curious } = hosts;
      const own = imageOf('own').key;
      const fields = { ...own, domain, manifest: manifest.id, publishedAtMs: 1 };
      const forged = await signImageRecord(fields, hosts[who].signer);
      await holder.catalog.putRecord(forged);
      const proof = makeImageProof(imageSecret(own), curious.peer, holder.peer);
      const request = { topic: imageLocator(own), id: manifestName(forged), proof };
      const records = await world.run(curious.sendQuery(holder, 'records', request));
      expect(records.length > 0).toBe(who === 'seeder');
      expect(await world.run(curious.sendQuery(holder, 'manifest', request))).toEqual(NOTHING);
      expect(await world.run(curious.sendQuery(holder, 'manifest', { id: manifest.id }))).toEqual(NOTHING);
    },
  );

  test('gets no descriptor from a host to which it has named the pack with a secret of its own', async () => {
    const { world, requester, curious } = await setUp();
    await world.run(requester.images.findDescriptor(pack.id, pack));
    for (const secret of [undefined, new Uint8Array(32).fill(1)]) {
      expect(await world.run(requester.images.findDescriptor(pack.id, { secret }))).toBeUndefined();
      const proof = secret && makePackProof(secret, { requester: curious.peer, server: requester.peer });
      expect(await world.run(curious.sendQuery(requester, 'descriptor', { id: pack.id, proof }))).toEqual(NOTHING);
    }
  });
});
