// Tests for offers and for the RPCs between hosts and seeders.
import { imageLocator, imageRef, makeImageProof } from '@quarry/content';
import type { PeerId } from '@quarry/content';
import { describe, expect, test } from 'vitest';
import type { ImageHandlers } from '../../src/images/images-port.ts';
import { manifestName, topicOfRef } from '../../src/images/records.ts';
import { createImageWorld, give, imageOf, partsOf, recordOf, resolve } from './image-world.ts';

const SEEDERS = ['seederA', 'seederB', 'seederC'];
const waiting = { stallMs: 30_000 };

describe.each([false, true])('offer (private: %s)', (isPrivate) => {
  const image = imageOf('snapshot', { isPrivate });
  const topic = imageLocator(image.key);

  async function setUp() {
    const world = createImageWorld();
    const seeder = await world.add('seeder');
    const shelver = await world.add('has');
    const node = await world.add('asks');
    const curious = world.addHostile('bad');
    const offer = await give(shelver, image, await recordOf(image, shelver.signer));
    await world.settle();
    return { world, seeder, shelver, node, curious, offer };
  }

  test('an offer is not announced, found or listed', async () => {
    const { world, seeder, node, curious } = await setUp();
    const topics = [topic, topicOfRef(image.key.ref)];
    curious.send({ lookups: topics.map((each, id) => ({ id, topic: each, wants: 'many' })) });
    await world.settle();
    expect(curious.notices.map(({ answer }) => answer?.holders)).toEqual([[], []]);
    expect(await world.run(node.images.findRecords(image.key.ref, image.key))).toEqual([]);
    seeder.kill();
    expect(await world.run(node.images.listRecords())).toEqual([]);
  });

  test("an offer is not served to a node, even one that has the offer's secret", async () => {
    const { world, shelver, node, curious, offer } = await setUp();
    const proof = makeImageProof(offer.secret ?? new Uint8Array(), curious.peer, shelver.peer);
    const request = { topic, id: manifestName(offer), proof };
    for (const call of ['records', 'manifest'])
      expect(await world.run(curious.sendQuery(shelver, call, request))).toHaveLength(0);
    const { signal } = new AbortController();
    expect(await world.run(node.images.requestManifest(shelver.peer, offer, { signal }))).toBeUndefined();
  });

  test('an offer is served to seeders, and to all hosts once a seeder has signed it', async () => {
    const { world, seeder, shelver, node, offer } = await setUp();
    const { signal } = new AbortController();
    const manifest = await world.run(seeder.images.requestManifest(shelver.peer, offer, { signal }));
    expect(manifest?.id).toBe(image.manifest.id);
    const signed = await give(shelver, image);
    await world.settle();
    expect(await world.run(node.images.findRecords(image.key.ref, image.key))).toEqual([signed]);
    expect(await world.run(resolve(node, image))).toEqual(partsOf(image));
  });
});

/**
 * Starts three nodes and three seeders that all give the same response. `asked` lists the seeders in the order in which
 * they were called.
 */
async function startSeeders(state: 'signed' | 'refused', reason = '') {
  const world = createImageWorld();
  const asked: string[] = [];
  const answerAs =
    (name: string): ImageHandlers['onSignRequest'] =>
    async () => {
      asked.push(name);
      return { state, reason, workedBytes: 0 };
    };
  const seeders = await Promise.all(SEEDERS.map((name) => world.add(name, { onSignRequest: answerAs(name) })));
  const nodes = await world.addNodes(3);
  await world.settle(4000);
  return { world, seeders, nodes, asked };
}

test('all hosts try the seeders in the same order for an image, and each seeder comes first for some images', async () => {
  const { world, seeders, nodes, asked } = await startSeeders('refused', 'its cache is full');
  const firsts = new Set<PeerId | undefined>();
  for (let at = 0; at < 12; at += 1) {
    const key = { ...imageOf('image').key, ref: imageRef(`image-${at}`) };
    const order = nodes[0]?.images.seedersFor(key.ref) ?? [];
    expect(order.toSorted()).toEqual(SEEDERS);
    firsts.add(order[0]);
    for (const { images } of [...seeders, ...nodes]) {
      await expect(world.run(images.awaitSignature(key, waiting))).rejects.toMatchObject({
        code: 'SWARM_NOT_SIGNED',
        message: expect.stringMatching(/(seeder \w+: its cache is full.*){3}/),
      });
      expect(asked.splice(0)).toEqual(order);
    }
  }
  expect(firsts.size).toBe(SEEDERS.length);
});

test('hosts contact only one seeder if that seeder signs the image', async () => {
  const { world, nodes, asked } = await startSeeders('signed');
  await world.run(Promise.all(nodes.map(({ images }) => images.awaitSignature(imageOf('image').key, waiting))));
  expect([asked.length, new Set(asked).size]).toEqual([nodes.length, 1]);
});

test("a host keeps using a connected seeder that has dropped out of the tracker's member list", async () => {
  const { world, seeders, nodes, asked } = await startSeeders('signed');
  const { key } = imageOf('image');
  for (const seeder of seeders) seeder.stall();
  await world.settle(8000);
  for (const { images, client } of nodes) {
    expect([...client.members().keys()].filter((peer) => SEEDERS.includes(peer))).toEqual([]);
    await world.run(images.awaitSignature(key, waiting));
  }
  expect(asked).toHaveLength(nodes.length);
  for (const seeder of seeders) seeder.kill();
  await world.settle();
  for (const { images } of nodes) expect(images.seedersFor(key.ref)).toEqual([]);
});

test('reports a missing source to each seeder at most once every two seconds, and only for signed records', async () => {
  const { world, seeders, asked } = await startSeeders('signed');
  const node = await world.add('asks');
  await world.settle();
  const record = await give(node, imageOf('image'));
  for (let times = 0; times < 10; times += 1) node.images.reportNoSource(record);
  await world.settle();
  expect(asked).toEqual(node.images.seedersFor(record.ref).slice(0, 1));
  node.images.reportNoSource(await recordOf(imageOf('forged'), node.signer));
  await world.settle(2000);
  node.images.reportNoSource(record);
  await world.settle();
  const report = { record, peer: node.peer };
  for (const { withoutSource } of seeders) expect(withoutSource).toEqual([report, report]);
});
