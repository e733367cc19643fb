// A malicious host that is allowed to read one image in a project tries to learn about another image in that project.
import { randomBytes } from 'node:crypto';
import { decodePackDescriptor, digestOf, makePackProof } from '@quarry/content';
import type { PackDescriptor, PeerId } from '@quarry/content';
import { until } from '@quarry/rig';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { showMetrics } from '../../packages/daemon/src/control/control-api.ts';
import { chunksOfMask } from '../../packages/transfer/src/segment-messages.ts';
import { offer, pretendBlocks } from './support/forged-offers.ts';
import { downloadsCorrectly, originBytesOf, statusOf, type Daemon } from './support/daemon-steps.ts';
import { startAttackedSite, type AttackedSite, type HostileHost } from './support/hostile-host.ts';
import { readWithToken } from './support/hostile-queries.ts';
import { imageOfBytes, newImage, type GlanceImage } from './support/small-glance.ts';

const CHUNK = 65536;
const blockOf = ({ bytes }: GlanceImage, at: number): Buffer => bytes.subarray(at * CHUNK, (at + 1) * CHUNK);
const hexOf = (bytes: Uint8Array): string => Buffer.from(bytes).toString('hex');

/** Returns a private 2 MiB disk that starts with `common`. Its boot sector makes Quarry use fixed 64 KiB chunks. */
function newDisk(common: Uint8Array): GlanceImage {
  const bytes = Buffer.concat([common, randomBytes(32 * CHUNK - common.length)]);
  bytes.writeUInt16BE(0x55aa, 510);
  return imageOfBytes(bytes, 'private');
}

const common = randomBytes(16 * CHUNK);
const [secret, shared] = [newDisk(common), newDisk(common)];
/** The malicious host uploaded this image, so it is allowed to offer a manifest for it. */
const uploaded = imageOfBytes(randomBytes(3 * CHUNK), 'private');

let world: AttackedSite;
beforeAll(async () => {
  world = await startAttackedSite([secret, shared, uploaded], { seeded: [secret, shared] });
});
afterAll(() => world?.stop());

/**
 * Returns the descriptors of all packs that an image's secret unlocks. A descriptor grants access to all chunks in its
 * pack.
 */
async function packsOf(host: HostileHost, image: GlanceImage): Promise<PackDescriptor[]> {
  const { seeder } = world;
  const { manifest } = await readWithToken(host, seeder, image);
  const requested = [...manifest.secrets].map(async ([id, packSecret]) => {
    const proof = makePackProof(packSecret, { requester: host.peer, server: seeder.id as PeerId });
    return decodePackDescriptor(await host.sendQuery(seeder, 'descriptor', { id, proof }), id);
  });
  return await Promise.all(requested);
}

test("an image's secret unlocks only its own chunks, not those of an image that shares some of its blocks", async () => {
  const opened = await packsOf(await world.hostile.start(), shared);
  const own = Array.from({ length: 32 }, (_, at) => digestOf(blockOf(shared, at)));
  expect(opened.map(({ digests }) => hexOf(digests))).toEqual([own.map(hexOf).join('')]);
});

test('a host that holds one image reads the blocks shared with a second image from its local cache', async () => {
  const node = await world.startNode('node');
  expect([
    await downloadsCorrectly(node, secret),
    await downloadsCorrectly(node, shared),
    await originBytesOf(node),
  ]).toEqual([true, true, 0]);
  const local = /^quarry_fetched_bytes_total\{via="gateway",source="local"\} (\d+)/m;
  await until(async () => Number(local.exec(await node.client.call(showMetrics))?.[1]) === common.length);
});

test('a seeder does not reveal which guessed block in an offer is correct, because it requests both guesses', async () => {
  const host = await world.hostile.join(world.seeder);
  const known = await packsOf(host, shared);
  const { dedupScope } = known[0] as PackDescriptor;
  const guesses = [randomBytes(CHUNK), blockOf(secret, 20), blockOf(shared, 20)];
  await offer(host, world.seeder, uploaded, pretendBlocks(host, uploaded, guesses, { dedupScope, known }));
  await until(async () => host.dataRequests.length > 0);
  // The seeder copies only the third block locally, because it is in an image that the host is allowed to read.
  expect(host.dataRequests.slice(0, 1).map(({ mask }) => chunksOfMask(mask))).toEqual([[0, 1]]);
});

test('all hosts delete a deactivated image, including a host that was stopped', async () => {
  const locked = newImage(2, 'private');
  await using watched = await startAttackedSite([locked], { seeded: [], flags: ['--watch', '1s'] });
  const [running, stopped] = await Promise.all([watched.startNode('running'), watched.startNode('stopped')]);
  // The first host streams the image from Glance, and caches it only in its second download.
  for (const node of [running, stopped]) expect(await downloadsCorrectly(node, locked)).toBe(true);
  for (const node of [running, stopped]) {
    expect(await downloadsCorrectly(node, locked)).toBe(true);
    await until(async () => (await statusOf(node)).cache.presentBytes === locked.bytes.length);
  }
  await stopped.kill('SIGTERM');
  watched.glance.change(locked, { status: 'deactivated' });
  const isEmpty = async (host: Daemon): Promise<boolean> => (await statusOf(host)).cache.presentBytes === 0;
  for (const host of [watched.seeder, running]) await until(() => isEmpty(host));
  const returned = await watched.startNode('stopped');
  await until(() => isEmpty(returned));
});
