// The pin of a shelved snapshot also retains its raw image, no matter when a seeder signs the raw image.
import { imageRef } from '@quarry/content';
import { removeImage } from '@quarry/image';
import { expect, test } from 'vitest';
import { createWorld, DAY_MS, imageOf, PACK_BYTES, packId, rawImageOf, wanted } from './pin-world.ts';

const HOUR_MS = 3_600_000;
// As with a compressed snapshot, only the raw image shares a pack with the base image.
const file = await imageOf('web', [4]);
const rawImage = await rawImageOf(file, [0, 5, 6]);

async function start() {
  const world = createWorld();
  const seeder = await world.add('seeder');
  const host = await world.add('host');
  await host.download(file);
  const status = () => host.pins().list()[0];
  return {
    ...world,
    seeder,
    host,
    status,
    pin: () => seeder.request(host, { add: [wanted('shelve', file, Infinity)] }),
    signRawImage: () => world.signing.rawImages.push(rawImage.record),
    expectCompleteReplica: async (): Promise<void> => {
      expect(status()).toMatchObject({ state: 'complete', reason: '', presentBytes: 3 * PACK_BYTES });
      expect(Object.keys(host.content())).toEqual(['0', '4', '5', '6']);
      expect([...(await host.cache.pins()).values()]).toEqual([[4, 5, 6, 0].map(packId)]);
      expect(await host.catalog.findRecords(rawImage.record.ref)).toHaveLength(1);
    },
  };
}

test.for([
  [0, 'filling'],
  [10_000, 'filling'],
  [HOUR_MS, 'complete'],
] as const)(
  'when the raw image takes %i ms to build, reports the pin as %s and then fetches the raw image promptly',
  async ([delayMs, state]) => {
    const { signing, clock, pin, status, signRawImage, expectCompleteReplica } = await start();
    signing.answer = () => 'working';
    await pin();
    await clock.advance(delayMs);
    expect(status()?.state).toBe(state);
    signRawImage();
    await clock.advance(15_000);
    await expectCompleteReplica();
  },
);

test('restores a complete replica after a restart without a seeder', async () => {
  const { signing, clock, host, seeder, pin, signRawImage, expectCompleteReplica } = await start();
  signRawImage();
  await pin();
  await seeder.stop();
  await host.stop();
  signing.rawImages = [];
  await host.start();
  await clock.advance(0);
  await expectCompleteReplica();
});

test('keeps a replica without a raw image complete, polls rarely, and never triggers a Glance store read', async () => {
  const { signing, clock, pin, status, signRawImage, expectCompleteReplica } = await start();
  const requests: { readonly kind: string; readonly state: string | undefined }[] = [];
  await pin();
  signing.answer = (kind) => {
    requests.push({ kind, state: status()?.state });
    return 'signed';
  };
  await clock.advance(DAY_MS / 4);
  expect(status()?.reason).toContain('no seeder has built the raw image');
  expect(new Set(requests.map(({ kind }) => kind))).toEqual(new Set(['follow', 'offer']));
  expect(requests.filter(({ state }) => state !== 'complete')).toEqual([]);
  expect(requests.length).toBeLessThan(50);
  signRawImage();
  await clock.advance(2 * HOUR_MS);
  await expectCompleteReplica();
});

test.for([
  ['capacity', { maxPinnedBytes: PACK_BYTES }],
  ['source', { isSourceLost: true }],
] as const)(
  'retains the snapshot file while there is no %s for its raw image, and fetches the raw image later',
  async ([, blocker]) => {
    const { clock, host, pin, status, signRawImage, expectCompleteReplica } = await start();
    Object.assign(host.state, blocker);
    signRawImage();
    await pin();
    expect(status()).toMatchObject({ state: 'complete', reason: expect.stringContaining('is missing the raw image') });
    expect(host.state.noSourceReports).toBe(0);
    Object.assign(host.state, { maxPinnedBytes: Infinity, isSourceLost: false });
    await clock.advance(60_000);
    await expectCompleteReplica();
  },
);

test('retains only the changed blocks and reports why if the base image would use most of the capacity', async () => {
  const { clock, host, pin, status, signRawImage, expectCompleteReplica } = await start();
  host.state.maxWithBasesBytes = 1.9 * PACK_BYTES;
  signRawImage();
  await pin();
  expect(status()).toMatchObject({ state: 'complete', reason: expect.stringContaining('Raise cache.maxBytes') });
  expect(Object.keys(host.content())).toEqual(['4', '5', '6']);
  host.state.maxWithBasesBytes = Infinity;
  await clock.advance(60_000);
  await expectCompleteReplica();
});

test('retains the base image after the snapshot is deleted', async () => {
  const { add, clock, signing } = createWorld();
  const baseRawImage = await rawImageOf(await imageOf('linux', [0, 1]), [0, 1]);
  signing.rawImages.push(rawImage.record, baseRawImage.record);
  const seeder = await add('seeder');
  const host = await add('host');
  await seeder.request(host, { add: [{ ...wanted('shelve', file), baseImage: imageRef('linux') }] });
  await clock.advance(1000);
  await host.stop();
  await host.start();
  await clock.advance(1000);

  await host.pins().endWith([file.record, rawImage.record], { isWholeImage: true });
  for (const { record } of [file, rawImage]) await removeImage(host, record.ref, { keepsPublic: true });
  expect(Object.keys(host.content())).toEqual(['0']);
});
