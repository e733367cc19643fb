// A malicious host tries to read, replace and delete other users' images, and to change cluster settings.
import {
  decodeManifest,
  deriveImageSecret,
  dedupScope,
  encodeImageKey,
  encodeManifest,
  imageLocator,
} from '@quarry/content';
import { makeImageProof, makePackProof } from '@quarry/content';
import type { Manifest, PackId, PeerId } from '@quarry/content';
import { until, type GatewayNode } from '@quarry/rig';
import { imageChannel } from '@quarry/tracker';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { recordsAnswer } from '../../packages/download/src/images/blob-messages.ts';
import { manifestName, topicOfRef, topicsOf } from '../../packages/download/src/images/records.ts';
import { seederRequest } from '../../packages/download/src/images/sign-messages.ts';
import { pinOwners } from '../../packages/pins/src/pin.ts';
import { pinAnswer, pinRequest } from '../../packages/pins/src/pin-messages.ts';
import { settingsChannel } from '../../packages/tracker/src/settings/settings-messages.ts';
import { PLAIN } from '../../packages/transfer/src/blocks.ts';
import { absentBlock, encodeRequest } from '../../packages/transfer/test/support/raw-peer.ts';
import { askSeeder, offer, pretendBlocks, signAs } from './support/forged-offers.ts';
import { forgedSettings, forgedTombstones, imageIdsOf, settingsOn } from './support/forgeries.ts';
import { downloadsCorrectly, originBytesOf, statusOf, type Daemon } from './support/daemon-steps.ts';
import { range } from './support/hostile-acts.ts';
import { startAttackedSite, type AttackedSite, type HostileHost } from './support/hostile-host.ts';
import { readWithToken, requestSecret } from './support/hostile-queries.ts';
import { imageOfBytes, LISTING_TOKEN, newImage, type GlanceImage } from './support/small-glance.ts';

const CHUNK_BYTES = 65_536;
const [open, decoy, deleted] = [newImage(2), newImage(2), newImage(2)];
const [secret, own] = [newImage(2, 'private'), newImage(2, 'private')];
/** Images that no seeder has read when their test starts. */
const unread = {
  described: newImage(2),
  offered: newImage(2),
  stalled: newImage(2, 'private'),
  requested: newImage(2, 'private'),
  // These images are named so that they do not look like shelved snapshots. After rejecting a forged offer, a seeder
  // reads a shelved snapshot only if a host has capacity for it.
  twin: { ...imageOfBytes(secret.bytes, 'private'), fields: { name: 'twin' } },
  foreignTwin: { ...imageOfBytes(secret.bytes, 'private'), fields: { name: 'twin', owner: 'b' } },
};
const noImages = { tombstones: [], announcements: [], lookups: [] };

let world: AttackedSite;
let node: GatewayNode;
beforeAll(async () => {
  const seeded = [open, decoy, deleted, secret, own];
  world = await startAttackedSite([...seeded, ...Object.values(unread)], { seeded });
  node = await world.startNode('node');
});
afterAll(() => world?.stop());

const proofOf = async ({ key }: GlanceImage, requester: PeerId, { id }: Daemon) =>
  makeImageProof(await deriveImageSecret(world.clusterKey, key), requester, id);
const read = (host: HostileHost, image: GlanceImage) => readWithToken(host, world.seeder, image);

/** Returns the manifest of `wrong` with the hash of `image`. */
async function misdescribe(host: HostileHost, image: GlanceImage, wrong: GlanceImage): Promise<Manifest> {
  return decodeManifest(encodeManifest({ ...(await read(host, wrong)).manifest, hash: image.key.hash }));
}

/** Asserts that the node receives the correct image from the seeder, which has read it from Glance exactly once. */
async function expectSigned(image: GlanceImage): Promise<void> {
  expect(await downloadsCorrectly(node, image)).toBe(true);
  expect([await originBytesOf(node), world.glance.readsOf(image)]).toEqual([0, 1]);
}

test.for([
  ['a public image', open, decoy],
  ['a private image', secret, own],
  ['an image that no seeder has read', unread.described, decoy],
] as const)('hosts ignore an image record that a malicious host signed for %s', async ([, image, wrong]) => {
  const host = await world.hostile.join(world.seeder, { role: 'seeder' });
  const manifest = await misdescribe(host, image, wrong);
  const record = await signAs(host, image, manifest);
  let manifestRequests = 0;
  host.answer('records', () => recordsAnswer.encode({ records: [record] }));
  host.answer('manifest', () => {
    manifestRequests += 1;
    return encodeManifest(manifest);
  });
  const announcements = topicsOf(record).map((topic) => ({ topic, hasRecord: true }));
  host.update(imageChannel, { ...noImages, announcements });
  const add = pinOwners.map((owner) => ({ owner, record, lifeMs: Infinity }));
  const request = pinRequest.encode({ add, remove: [], isListing: true, waitMs: 3000 });
  for (const daemon of [world.seeder, node]) {
    const callPin = (): Promise<Uint8Array | undefined> => host.call(daemon, 'pin', request).catch(() => undefined);
    await until(async () => (await callPin()) !== undefined); // wait until the daemon knows this member
    const { pins } = pinAnswer.decode(await host.call(daemon, 'pin', request));
    expect(pins.map(({ state }) => state)).toEqual(add.map(() => 'refused'));
    await host.call(daemon, 'images/seeder', seederRequest.encode({ noSource: record }));
  }
  await expectSigned(image);
  expect(manifestRequests).toBe(0);
  await host.network.close();
});

test('the seeder rejects an offer that lists the wrong chunks, and signs the correct image', async () => {
  const image = unread.offered;
  const host = await world.hostile.join(world.seeder);
  const manifest = await misdescribe(host, image, decoy);
  const { served, repeat } = await offer(host, world.seeder, image, manifest);
  await until(async () => (await repeat()).state === 'signed');
  expect(served.manifests).toBe(1);
  expect((await read(host, image)).manifest.id).not.toBe(manifest.id);
  await expectSigned(image);
  await host.network.close();
});

test.for([
  ['the same', unread.twin, 'project:a'],
  ['another', unread.foreignTwin, 'project:b'],
] as const)(
  'an offer cannot reuse the packs of a private image in %s project, even if the data is identical',
  async (row) => {
    const [, image, project] = row;
    const host = await world.hostile.join(world.seeder);
    const { manifest: stolen } = await read(host, secret);
    const manifest = decodeManifest(encodeManifest({ ...stolen, dedupScope: dedupScope(project) }));
    const { served, repeat } = await offer(host, world.seeder, image, manifest);
    await until(async () => (await repeat()).state === 'signed');
    expect(served.manifests).toBe(1);
    const { packs } = (await read(host, image)).manifest;
    expect(packs.filter((pack) => stolen.packs.includes(pack))).toEqual([]);
    await expectSigned(image);
    await host.network.close();
  },
);

test('hosts that repeatedly offer the correct chunks but send no data cannot force Nova to download from Glance', async () => {
  const image = unread.stalled;
  const blocks = range(32).map((at) => image.bytes.subarray(at * CHUNK_BYTES, (at + 1) * CHUNK_BYTES));
  const hosts = await Promise.all(range(5).map(() => world.hostile.join(world.seeder)));
  const offers = hosts.map(async (host) => {
    const manifest = pretendBlocks(host, image, blocks, { dedupScope: dedupScope('project:a') });
    const { served, repeat } = await offer(host, world.seeder, image, manifest);
    await until(async () => (await repeat()).state === 'signed');
    return served.manifests;
  });
  await until(() => hosts.some(({ dataRequests }) => dataRequests.length > 0));
  await expectSigned(image);
  // All offers share one time limit for sending data, and the first offer uses it up.
  expect((await Promise.all(offers)).toSorted((a, b) => a - b)).toEqual([0, 0, 0, 0, 1]);
  await Promise.all(hosts.map((host) => host.network.close()));
});

test('requests to the seeder reveal nothing without the image key, delete nothing, and read an image only once', async () => {
  const host = await world.hostile.join(world.seeder);
  const ask = async (kind: 'await' | 'follow' | 'deleted', key: GlanceImage['key']) => {
    const { state, reason } = await askSeeder(host, world.seeder, { kind, key });
    return { state, reason };
  };
  const image = unread.requested;
  for (const kind of ['await', 'follow', 'deleted'] as const) {
    const unknown = await ask(kind, newImage(1).key);
    for (const { key } of [secret, image])
      for (const guess of [{ hash: own.key.hash }, { imageBytes: 1 }])
        expect(await ask(kind, { ...key, ...guess })).toEqual(unknown);
  }
  expect(world.glance.readsOf(image)).toBe(0);

  await until(async () => {
    const responses = await Promise.all(range(8).map((at) => ask(at % 2 === 0 ? 'await' : 'deleted', image.key)));
    return responses.every(({ state }) => state === 'signed');
  });
  for (const one of [image, open, secret]) {
    for (const kind of ['await', 'deleted'] as const)
      await until(async () => (await ask(kind, one.key)).state === 'signed');
    await expectSigned(one);
  }
  await host.network.close();
});

test("a host cannot read a private image even if it knows all of its IDs and another host's proofs", async () => {
  expect(await downloadsCorrectly(node, secret)).toBe(true);
  const [reader, thief] = [await world.hostile.start(), await world.hostile.join(world.seeder)];
  const [{ record, manifest }, owned] = [await read(reader, secret), await read(thief, own)];
  const pack = manifest.packs[0] as PackId;
  const [packSecret, ownSecret] = [manifest.secrets.get(pack), ...owned.manifest.secrets.values()];
  const attack = async (holder: Daemon): Promise<void> => {
    const server = holder.id as PeerId;
    const packProof = (requester: PeerId, key = packSecret) => makePackProof(key as Uint8Array, { requester, server });
    const firstRecord = async (host: HostileHost, proof: Uint8Array): Promise<Buffer> => {
      const connection = await host.connectData({ peer: server, dataAddresses: [], ...thief.members.get(server) });
      connection.socket.write(encodeRequest({ pack, proof }));
      return await connection.read(4).finally(() => connection.socket.destroy());
    };
    expect((await firstRecord(reader, packProof(reader.peer)))[0]).toBe(PLAIN);
    const packProofs = [new Uint8Array(), packProof(reader.peer), packProof(thief.peer, ownSecret)];
    const responses = await Promise.all(packProofs.map((proof) => firstRecord(thief, proof)));
    expect(responses).toEqual(packProofs.map(() => absentBlock(8)));
    for (const proof of packProofs)
      expect(await thief.sendQuery(holder, 'descriptor', { id: pack, proof })).toHaveLength(0);
    for (const proof of [undefined, await proofOf(secret, reader.peer, holder), await proofOf(own, thief.peer, holder)])
      for (const topic of [undefined, imageLocator(secret.key), topicOfRef(secret.key.ref), imageLocator(own.key)]) {
        for (const id of [manifest.id, manifestName(record)])
          expect(await thief.sendQuery(holder, 'manifest', { topic, id, proof })).toHaveLength(0);
        for (const name of ['records', 'list'])
          expect(Buffer.from(await thief.sendQuery(holder, name, { topic, proof })).includes(secret.id)).toBe(false);
      }
  };
  await Promise.all([world.seeder, node].map(attack));
});

test("a host cannot obtain an image's secret or record using only the Glance listing and the manifest ID", async () => {
  expect(await downloadsCorrectly(node, secret)).toBe(true);
  const { record, manifest } = await read(await world.hostile.start(), secret);
  const thief = await world.hostile.join(world.seeder);
  expect(await requestSecret(thief, world.seeder, secret, LISTING_TOKEN)).toHaveLength(0);
  expect(await requestSecret(thief, node, secret)).toHaveLength(0);
  // The host is allowed to download the image with this ID, but the secret is also bound to the size and hash.
  expect(
    await requestSecret(thief, world.seeder, { ...secret, key: { ...secret.key, ref: own.key.ref } }),
  ).toHaveLength(0);

  await until(
    async () => (await askSeeder(thief, world.seeder, { kind: 'await', key: secret.key })).state === 'signed',
  );
  const claimed = await signAs(thief, secret, manifest);
  const guesses = [claimed.secret as Uint8Array, Buffer.from(manifest.id, 'hex'), encodeImageKey(secret.key)];
  for (const guess of guesses) {
    const proof = makeImageProof(guess, thief.peer, world.seeder.id);
    const answer = await askSeeder(thief, world.seeder, { kind: 'offer', key: secret.key, offer: claimed, proof });
    expect([answer.state, answer.secret]).toEqual(['signed', undefined]);
    for (const holder of [world.seeder, node]) {
      const request = { topic: imageLocator(secret.key), proof: makeImageProof(guess, thief.peer, holder.id) };
      expect(await thief.sendQuery(holder, 'records', request)).toHaveLength(0);
      expect(await thief.sendQuery(holder, 'manifest', { ...request, id: manifestName(record) })).toHaveLength(0);
    }
  }
});

test('a relayed tombstone takes effect only if the seeder signed it for that image', async () => {
  for (const image of [open, secret, deleted]) expect(await downloadsCorrectly(node, image)).toBe(true);
  const [host, seeder] = [await world.hostile.join(world.seeder), world.clusterKey];
  const tombstones = await forgedTombstones([open, secret], { hostile: host.identity, seeder, deleted });
  host.update(imageChannel, { ...noImages, tombstones });
  for (const daemon of [world.seeder, node]) {
    await until(async () => !(await imageIdsOf(daemon)).includes(deleted.id));
    expect(await imageIdsOf(daemon)).toEqual(expect.arrayContaining([open.id, secret.id]));
  }
});

test('a malicious host cannot set limits, ban hosts or pause a daemon', async () => {
  const [host, seeder] = [await world.hostile.join(world.seeder), world.clusterKey];
  const before = await Promise.all([world.seeder, node].map(settingsOn));
  for (const daemon of [world.seeder, node]) {
    const answer = await host.call(daemon, 'control', Buffer.from(JSON.stringify({ path: '/v1/pause', body: {} })));
    expect(Buffer.from(answer).toString()).toContain('CONTROL_UNAUTHORIZED');
  }
  const settings = await forgedSettings({ hostile: host.identity, seeder, victim: node.id });
  host.update(settingsChannel, ...settings.map((one) => ({ kind: 'issued' as const, settings: [one] })));
  await host.closed; // the tracker closes the session at the first invalid signature
  expect(await Promise.all([world.seeder, node].map(settingsOn))).toEqual(before);
  expect((await statusOf(node)).tracker?.peer).toBe(world.seeder.id);
});
