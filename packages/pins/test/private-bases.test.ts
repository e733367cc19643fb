// A seeder removes a replica's pin when it moves the replica to another host or group, or wants fewer replicas.
import { imageRef } from '@quarry/content';
import type { FoundManifest } from '@quarry/download';
import { expect, test } from 'vitest';
import { nameOfPin } from '../src/pin.ts';
import { borrowing, createWorld, imageOf, PACK_CHUNKS, rawImageOf, wanted } from './pin-world.ts';

const golden = await imageOf('golden', [4, 5]);
const goldenRawImage = await rawImageOf(golden, [4, 5]);
// The guests have overwritten pack 5.
const web = await borrowing(await imageOf('web', [4, 6]), golden);
const mail = await borrowing(await imageOf('mail', [4, 7]), golden);

async function start(...snapshots: FoundManifest[]) {
  const { add, clock, signing } = createWorld();
  signing.rawImages.push(goldenRawImage.record);
  const seeder = await add('seeder');
  const host = await add('host');
  const pinOf = (snapshot: FoundManifest) => ({ ...wanted('shelve', snapshot), baseImage: imageRef('golden') });
  await seeder.request(host, { add: snapshots.map(pinOf) });
  await clock.advance(60_000);
  return {
    seeder,
    host,
    clock,
    pinOf,
    packs: () => Object.keys(host.content()).map(Number),
    remove: async (...removed: FoundManifest[]): Promise<void> => {
      await seeder.request(host, { remove: removed.map((snapshot) => nameOfPin(pinOf(snapshot))) });
      await clock.advance(1000);
    },
  };
}

test('deletes a private base image with the last replica that borrows from it, even after a restart', async () => {
  const { host, packs, remove } = await start(web, mail);
  expect(packs()).toEqual([4, 5, 6, 7]);
  await remove(web);
  expect(packs()).toEqual([4, 5, 7]);
  await host.stop();
  await host.start();
  await remove(mail);
  expect([packs(), await Array.fromAsync(host.catalog.listRecords())]).toEqual([[], []]);
});

test('deletes a private base image when all of its replicas are removed at once', async () => {
  const { packs, remove } = await start(web, mail);
  await remove(web, mail);
  expect(packs()).toEqual([]);
});

test.for([
  ['borrows from it', mail, [4, 5, 7]],
  ['merely lists it', await imageOf('other', [8]), [8]],
] as const)('replaces the last replica of a private base image with one that %s', async ([, added, retained]) => {
  const { seeder, host, clock, pinOf, packs } = await start(web);
  const { findManifest } = host.deps.swarm;
  host.deps.swarm.findManifest = (...args) => clock.sleep(100).then(() => findManifest(...args));
  host.state.cachedChunks = 0;
  await seeder.request(host, { remove: [nameOfPin(pinOf(web))], add: [pinOf(added)] });
  await clock.advance(60_000);
  expect([packs(), host.state.cachedChunks]).toEqual([retained, PACK_CHUNKS]);
});

test.for([
  ['the base image', golden, [4, 5]],
  ['the snapshot', web, [4, 5, 6]],
] as const)('retains a private base image if a prefetch has pinned %s', async ([, image, retained]) => {
  const { seeder, host, packs, remove } = await start(web);
  await seeder.request(host, { add: [wanted('prefetch', image)] });
  await remove(web);
  expect(packs()).toEqual(retained);
});

test('retains a private image that the removed snapshot merely lists as its base image', async () => {
  const unrelated = await imageOf('unrelated', [8]);
  const { host, packs, remove } = await start(unrelated);
  await host.download(golden);
  await remove(unrelated);
  expect(packs()).toEqual([4, 5]);
});

test('retains a private base image after an unshelve has deleted its last snapshot', async () => {
  const { host, packs } = await start(web);
  await host.delete(web);
  expect(packs()).toEqual([4, 5]);
});
