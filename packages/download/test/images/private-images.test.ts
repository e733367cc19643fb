import { imageLocator, makeImageProof, makePackProof, publicScope } from '@quarry/content';
import { decodeManifest, deriveImageSecret, signImageRecord } from '@quarry/content';
import type { PackDescriptor, PeerId } from '@quarry/content';
import { within } from '@quarry/runtime';
import type { Abortable } from '@quarry/runtime';
import type { Member } from '@quarry/tracker';
import { describe, expect, test } from 'vitest';
import { manifestName, topicOfRef } from '../../src/images/records.ts';
import { seederRequest } from '../../src/images/sign-messages.ts';
import type { SecretRequest } from '../../src/images/sign-messages.ts';
import { createImageWorld, give, imageOf, never, partsOf, recordOf, resolve, seederSigner } from './image-world.ts';

const image = imageOf('snapshot-of-the-victim', { isPrivate: true });
const { key, manifest } = image;
const topic = imageLocator(key);
const pack = image.descriptors[0] as PackDescriptor & { readonly secret: Uint8Array };
const imageSecret = await deriveImageSecret(seederSigner, key);
const NOTHING = new Uint8Array();

async function setUp() {
  const world = createImageWorld();
  const [seeder, holder, requester] = [await world.add('seeder'), await world.add('has'), await world.add('asks')];
  const curious = world.addHostile('bad');
  const record = await give(holder, image);
  await world.settle();
  return { world, seeder, holder, requester, curious, record };
}

describe('private image lookup', () => {
  test('finds a private image only with its exact key', async () => {
    const { world, requester, record } = await setUp();
    const { hash } = imageOf(key.ref, { version: 1 }).key;
    for (const query of [{}, { ...key, hash }, { ...key, imageBytes: 1 }, { ...key, dedupScope: publicScope }]) {
      expect(await world.run(requester.images.findRecords(key.ref, query))).toEqual([]);
    }
    expect(await world.run(requester.images.findRecords(key.ref, key))).toEqual([record]);
    expect(await world.run(resolve(requester, image))).toEqual(partsOf(image));
  });

  test('finds a private manifest only within a minute of looking up its record', async () => {
    const { world, seeder, requester, record } = await setUp();
    await give(seeder, image, record);
    expect(await world.run(requester.images.findManifest(manifest.id))).toBeUndefined();
    await world.run(requester.images.findRecords(key.ref, key));
    await world.settle(61_000);
    expect(await world.run(requester.images.findManifest(manifest.id))).toBeUndefined();
  });

  const noAccount = { findOwnTokens: async () => undefined };

  test('needs a token that Glance accepts to find a private image, and sends that token only to seeders', async () => {
    const world = createImageWorld();
    const mayDownload = async ({ tokens }: SecretRequest) => tokens.authToken === 'right-token';
    const seeder = await world.add('seeder', { mayDownload });
    const [holder, requester] = [await world.add('has'), await world.add('asks', noAccount)];
    world.addHostile('bad', { claimedRole: 'seeder' }).answer('seeder', () => NOTHING);
    await give(holder, image);
    await world.settle();
    const receivers = new Set<string>();
    world.networks.onSend = (_, to, bytes) => void (Buffer.from(bytes).includes('-token') && receivers.add(to));
    expect((await world.run(resolve(requester, image))).manifest).toBeUndefined();
    requester.images.noteCaller(key.ref, { authToken: 'wrong-token' });
    expect((await world.run(resolve(requester, image))).manifest).toBeUndefined();
    requester.images.noteCaller(key.ref, { authToken: 'right-token' });
    expect(await world.run(resolve(requester, image))).toEqual(partsOf(image));
    expect([...receivers]).toEqual([seeder.peer]);
  });

  test('sends no token to a node that a malicious tracker lists as a seeder', async () => {
    const world = createImageWorld();
    const seeder = await world.add('seeder', { mayDownload: async () => false });
    const requester = await world.add('asks', noAccount);
    const impostor = world.addHostile('bad');
    impostor.answer('seeder', () => NOTHING);
    await world.settle();
    const members = requester.client.members() as Map<PeerId, Member>;
    members.set(impostor.peer, { ...(members.get(impostor.peer) as Member), role: 'seeder' });
    expect(requester.client.isSeeder(impostor.peer), 'the certificate should not be known yet').toBe(true);
    const receivers = new Set<string>();
    world.networks.onSend = (_, to, bytes) => void (Buffer.from(bytes).includes('-token') && receivers.add(to));
    requester.images.noteCaller(key.ref, { authToken: 'user-token' });
    await world.run(resolve(requester, image));
    expect(requester.network.peers()).toContain(impostor.peer);
    expect([...receivers]).toEqual([seeder.peer]);
  });

  test.each([async () => false, () => Promise.reject(new Error('no Glance')), never])(
    'does not find a private image unless a seeder can validate the token (%#)',
    async (mayDownload) => {
      const world = createImageWorld();
      const [seeder, requester] = [await world.add('seeder', { mayDownload }), await world.add('asks')];
      await give(seeder, image);
      await world.settle();
      expect((await world.run(resolve(requester, image), 160_000)).manifest).toBeUndefined();
      await world.add('seederA');
      await world.settle(5000);
      expect(await world.run(resolve(requester, image))).toEqual(partsOf(image));
    },
  );

  test('finds 36 private images concurrently although their token checks together exceed the RPC timeout', async () => {
    const world = createImageWorld();
    const seeder = await world.add('seeder', { mayDownload: () => world.clock.sleep(10_000).then(() => true) });
    const requester = await world.add('asks');
    const images = Array.from({ length: 36 }, (_, at) => imageOf(`snapshot-${at}`, { isPrivate: true }));
    for (const one of images) await give(seeder, one);
    await world.settle();
    expect(await world.run(Promise.all(images.map((one) => resolve(requester, one))))).toEqual(images.map(partsOf));
  });

  test.for([15_000, 59_000, 120_000])(
    'finds a private image when Glance takes %i ms to validate the token, longer than the RPC timeout',
    async (glanceMs) => {
      const world = createImageWorld();
      const seeder = await world.add('seeder', {
        mayDownload: (_, options) => world.clock.sleep(glanceMs, options).then(() => true),
      });
      const requester = await world.add('asks');
      await give(seeder, image);
      await world.settle();
      const call = requester.network.call.bind(requester.network);
      requester.network.call = (peer, name, bytes, options) =>
        within(world.clock, 10_000, options.signal, ({ signal }) => call(peer, name, bytes, { ...options, signal }));
      expect(await world.run(resolve(requester, image), glanceMs + 10_000)).toEqual(partsOf(image));
    },
  );

  test('a seeder queues at most 64 token checks per host, even if the host cancels its calls', async () => {
    const world = createImageWorld();
    let checks = 0;
    const mayDownload = () => world.clock.sleep(1000).then(() => (checks += 1) < 0);
    const [seeder, { network }] = [await world.add('seeder', { mayDownload }), await world.add('asks')];
    await world.settle();
    await network.dial(seeder.peer, []);
    const calls = Array.from({ length: 200 }, (_, at) => {
      const request = seederRequest.encode({ secret: { key, tokens: { authToken: `token-${at}` } } });
      const call = ({ signal }: Abortable) =>
        network.call(seeder.peer, 'images/seeder', request, { signal, maxBytes: 64 });
      return within(world.clock, 500, undefined, call);
    });
    await world.run(Promise.allSettled(calls));
    await world.settle(60_000);
    expect(checks).toBe(64);
  });

  test('finds a private image without a token if the host has its signed record, for example from a pin', async () => {
    const { world, record } = await setUp();
    const pinning = await world.add('pins', noAccount);
    await world.settle();
    expect(await world.run(pinning.images.findRecords(key.ref, key))).toEqual([]);
    expect(await world.run(pinning.images.findRecords(key.ref, { ...key, secret: record.secret }))).toEqual([record]);
  });

  test.each([
    ['the signed manifest', true, {}],
    ['the same chunks in other packs', true, { salt: 1 }],
    ['only the ID of the signed manifest', false, undefined],
    ['different chunks', false, { content: 'other' }],
  ] as const)(
    'requires proof of content for access to a private image (host offers %s, granted: %s)',
    async (_, isOpened, content) => {
      const world = createImageWorld();
      const verdicts: boolean[] = [];
      const seeder = await world.add('seeder', {
        async onSignRequest(_request, from) {
          verdicts.push(await from.hasSignedContent());
          return { state: 'signed', reason: '', workedBytes: 0 };
        },
      });
      const shelver = await world.add('offers', noAccount);
      const record = await give(seeder, image);
      const own = imageOf(key.ref, { isPrivate: true, ...content });
      const offer = await recordOf(own, shelver.signer);
      if (content !== undefined) await give(shelver, own, offer);
      await world.settle();
      await world.run(shelver.images.askSeeder(seeder.peer, { kind: 'offer', key, offer }, {}));
      expect(await world.run(shelver.images.findRecords(key.ref, key))).toEqual(isOpened ? [record] : []);
      expect(verdicts).toEqual([isOpened]);
    },
  );

  test("never reveals a private image's identifiers or secrets to the tracker or to a host that pretends to have it", async () => {
    const { world, seeder, holder, requester, curious, record } = await setUp();
    const heard: Uint8Array[] = [];
    await world.run(resolve(requester, image)); // only this lookup asks for the secret
    await world.settle(61_000);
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
    for (const secret of [...hidden, Buffer.from(key.ref), imageSecret, pack.secret]) {
      expect(all.includes(Buffer.from(secret))).toBe(false);
    }
  });
});

describe('host without the image secret', () => {
  test.each(['holder', 'requester'] as const)(
    'the %s answers a request without the secret exactly as for an unknown image, with the same timing',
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
      const imageProof = (requester: string, to: string) => makeImageProof(imageSecret, requester, to);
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
    ['curious', publicScope],
    ['curious', manifest.dedupScope],
    ['seeder', publicScope],
  ] as const)(
    "does not leak a private manifest via another image's record (signed by the %s host, scope %s)",
    async (who, dedupScope) => {
      const hosts = await setUp();
      const { world, holder, curious } = hosts;
      const own = imageOf('own').key;
      const fields = { ...own, dedupScope, manifest: manifest.id, publishedAtMs: 1 };
      const forged = await signImageRecord(fields, hosts[who].signer);
      await holder.catalog.putRecord(forged);
      const proof = makeImageProof(forged.secret ?? NOTHING, curious.peer, holder.peer);
      const request = { topic: imageLocator(own), id: manifestName(forged), proof };
      const records = await world.run(curious.sendQuery(holder, 'records', request));
      expect(records.length > 0).toBe(who === 'seeder');
      expect(await world.run(curious.sendQuery(holder, 'manifest', request))).toEqual(NOTHING);
      expect(await world.run(curious.sendQuery(holder, 'manifest', { id: manifest.id }))).toEqual(NOTHING);
    },
  );

  test('does not leak a private descriptor after the serving host looks up the pack with a wrong secret', async () => {
    const { world, requester, curious } = await setUp();
    await world.run(requester.images.findDescriptor(pack.id, pack));
    for (const secret of [undefined, new Uint8Array(32).fill(1)]) {
      expect(await world.run(requester.images.findDescriptor(pack.id, { secret }))).toBeUndefined();
      const proof = secret && makePackProof(secret, { requester: curious.peer, server: requester.peer });
      expect(await world.run(curious.sendQuery(requester, 'descriptor', { id: pack.id, proof }))).toEqual(NOTHING);
    }
  });
});
