// These tests use raw-format images, which do not need qemu-img. test/integration/raw-image-oracle.test.ts compares the
// other formats against Nova.
import { mkdtemp, readdir, readFile, rm, stat } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { addChunk, createChunkSet, dedupScope, rawImageKey, rawImageRef, imageKeyOf, imageRef } from '@quarry/content';
import { publicScope } from '@quarry/content';
import type { ImageKey, ImageRecord, Manifest, PackId } from '@quarry/content';
import { removeImage } from '@quarry/image';
import { createSeededRandom } from '@quarry/runtime';
import { afterEach, beforeEach, expect, test, vi } from 'vitest';
import { describeWith } from '../../../../test/setup/describe-with.ts';
import { readImage } from '../../../image/test/support/read-image.ts';
import { fakeQemuImg, findHanging, HANGING } from './fake-qemu-img.ts';
import { createSeederWithRawImages } from './seeder-with-raw-images.ts';
import type { SeederWithRawImages } from './seeder-with-raw-images.ts';

const BYTES = 2 ** 18;
const DAY_MS = 86_400_000;
const PUBLISHED = 'raw image published';
/** An image without a partition table uses content-defined chunking, so its raw image needs its own chunks. */
const noise = (seed: number): Buffer => Buffer.from(createSeededRandom(seed).bytes(BYTES));
const disk = (seed: number): Buffer => noise(seed).fill(Uint8Array.of(0x55, 0xaa), 510, 512);
const qcow2 = (): Buffer => Buffer.alloc(BYTES).fill('QFI\xfb\0\0\0\x03', 0, 8, 'latin1');

let root: string;
let seeder: SeederWithRawImages;
beforeEach(async () => {
  root = await mkdtemp(join(tmpdir(), 'quarry-raw-images-'));
  seeder = createSeederWithRawImages(join(root, 'converting'));
});
afterEach(async () => {
  vi.unstubAllEnvs();
  await seeder.close();
  expect(await readdir(root)).toEqual([]);
  await rm(root, { recursive: true });
});

const rawImageOf = async (name: string): Promise<Manifest> => (await seeder.rawImageOf(name)) as Manifest;
const expectRawImage = async (name: string, bytes: Buffer): Promise<void> => {
  expect(await seeder.outcome(name)).toBe(PUBLISHED);
  expect((await readImage(seeder, await rawImageOf(name))).equals(bytes)).toBe(true);
};
const recordOf = async (ref: string): Promise<ImageRecord> =>
  (await seeder.catalog.findRecords(imageRef(ref)))[0] as ImageRecord;

test.each([publicScope, dedupScope('project:a')])(
  'uses no extra space for the raw image of a raw-format disk in dedup scope %s',
  async (owner) => {
    const { manifest } = await seeder.seed('a', disk(1), { format: 'raw', dedupScope: owner });
    await expectRawImage('a', disk(1));
    expect(await rawImageOf('a')).toMatchObject({ dedupScope: owner, packs: manifest.packs, hash: undefined });
    expect(seeder.cache.usage().presentBytes).toBe(BYTES);
  },
);

test('stores the raw image of a private image only in private packs', async () => {
  await seeder.seed('a', noise(1), { format: 'raw', dedupScope: dedupScope('project:a') });
  await expectRawImage('a', noise(1));
  const { packs, secrets } = await rawImageOf('a');
  expect([...secrets.keys()]).toEqual(packs);
});

test('discards the old raw image when an image is replaced, and builds none for an image without a hash', async () => {
  const keys = [];
  for (const seed of [1, 2]) {
    await seeder.seed('a', disk(seed));
    await expectRawImage('a', disk(seed));
    keys.push(rawImageKey(imageKeyOf(await recordOf('a')) as ImageKey));
    expect(imageKeyOf(await recordOf(rawImageRef(imageRef('a'))))).toEqual(keys.at(-1));
  }
  expect(keys[0]).not.toEqual(keys[1]);
  await seeder.seed('a', disk(3), { hasHash: false });
  expect(await seeder.outcome('a')).toContain('no Glance hash');
  await expect.poll(() => seeder.rawImageOf('a')).toBeUndefined();
});

test('builds a raw image only once, even across a restart, and retains it while its image is seeded', async () => {
  const before = await seeder.seed('a', noise(1), { format: 'raw' });
  await expectRawImage('a', noise(1));
  await seeder.restart();
  before.release();
  const references = [
    await seeder.seed('a', noise(1), { format: 'raw' }),
    await seeder.seed('a', noise(1), { format: 'raw' }),
  ];
  references[0]?.release();
  await expect.poll(async () => (await seeder.cache.evict(Infinity)).protectedBytes).toBe(2 * BYTES);
  expect(seeder.lines).toHaveLength(1);
  references[1]?.release();
  expect((await seeder.cache.evict(0)).keptBytes).toBe(0);
});

test.each([0, 1, 2, 5, 10, 20, 50, 200])(
  'leaves nothing behind when an image is deleted %i event loop iterations after it was read',
  async (turns) => {
    const reference = await seeder.seed('a', noise(1), { format: 'raw' });
    for (let turn = 0; turn < turns; turn += 1) await new Promise(setImmediate);
    reference.release();
    await removeImage(seeder, imageRef('a'));
    await seeder.close();
    expect(await Array.fromAsync(seeder.catalog.listRecords())).toEqual([]);
    expect(seeder.cache.usage().presentBytes).toBe(0);
  },
);

test('rebuilds a raw image that loses a chunk', async () => {
  await seeder.seed('a', noise(1), { format: 'raw' });
  await expectRawImage('a', noise(1));
  const lost = createChunkSet(BYTES / 65_536);
  addChunk(lost, 1);
  await seeder.cache.dropChunks((await rawImageOf('a')).packs[0] as PackId, lost);
  await seeder.clock.advance(1000);
  await expectRawImage('a', noise(1));
});

test('evicts a raw image only if that lets an image fit, and rebuilds it when space is available', async () => {
  seeder.limits.maxBytes = 2.5 * BYTES;
  await seeder.seed('a', noise(1), { format: 'raw' });
  await expectRawImage('a', noise(1));
  for (const imageBytes of [0.5 * BYTES, 2 * BYTES])
    expect(await seeder.builder().makeSpace(imageBytes, {})).toBe(BYTES);
  expect(await seeder.builder().makeSpace(BYTES, {})).toBe(0);
  expect(await seeder.outcome('a')).toContain('the cache is full');
  expect([await seeder.rawImageOf('a'), seeder.cache.usage().cachedBytes]).toEqual([undefined, BYTES]);
  await seeder.clock.advance(1000);
  await expectRawImage('a', noise(1));
});

test('does not rebuild a raw image in space needed by an image that is still being read', async () => {
  seeder.limits.maxBytes = 2.5 * BYTES;
  await seeder.seed('a', noise(1), { format: 'raw' });
  await expectRawImage('a', noise(1));
  await seeder.builder().makeSpace(BYTES, {});
  expect(await seeder.outcome('a')).toContain('the cache is full');
  seeder.limits.arrivingBytes = BYTES;
  await seeder.clock.advance(1000);
  await expect.poll(() => seeder.builder().isBuilding(imageRef('a'))).toBe(false);
  expect(await seeder.rawImageOf('a')).toBeUndefined();
});

test('waits for space to build a raw image, evicting only chunks that no image retains', async () => {
  seeder.limits.maxBytes = 2.5 * BYTES;
  const other = await seeder.seed('b', disk(2), { format: 'raw' });
  await seeder.seed('a', noise(1), { format: 'raw' });
  expect(await seeder.outcome('a')).toContain('will retry later');
  expect(seeder.cache.usage().cachedBytes).toBe(2 * BYTES);
  other.release();
  await seeder.clock.advance(1000);
  await expectRawImage('a', noise(1));
});

test('logs a rejected image once, with the reason', async () => {
  await seeder.seed('a', qcow2(), { format: 'raw' });
  expect(await seeder.outcome('a')).toContain('declared as "raw", but its content is qcow2');
  await seeder.clock.advance(DAY_MS);
  await seeder.seed('b', disk(2));
  await expectRawImage('b', disk(2));
  expect(seeder.lines).toHaveLength(2);
});

test('tells hosts why an image was rejected', async () => {
  await seeder.seed('a', qcow2(), { format: 'raw' });
  await seeder.outcome('a');
  expect(seeder.builder().findObstacle(imageRef('a'))).toEqual({
    obstacle: 'image',
    reason: 'the image format is declared as "raw", but its content is qcow2',
  });
});

test('warns once if qemu-img is missing, and still builds raw images for raw-format images', async () => {
  vi.stubEnv('PATH', root);
  for (const name of ['a', 'b']) await seeder.seed(name, qcow2(), { format: 'qcow2' });
  expect(await seeder.outcome('a')).toContain('cannot run qemu-img');
  await seeder.seed('c', disk(1));
  await expectRawImage('c', disk(1));
  expect(seeder.lines).toHaveLength(2);
});

describeWith(['Landlock'], 'failing qemu-img', () => {
  test('clears the warning and retries within a minute after qemu-img is installed', async () => {
    let warning: string | undefined;
    await seeder.close();
    seeder = createSeederWithRawImages(join(root, 'converting'), {
      setQemuImgWarning: (message) => void (warning = message),
    });
    vi.stubEnv('PATH', root);
    await seeder.seed('a', qcow2(), { format: 'qcow2' });
    await seeder.builder().attempted(imageRef('a'));
    // Let the task back off until its next retry is more than a minute away.
    for (const delayMs of [1000, 4000, 16_000]) {
      await seeder.clock.advance(delayMs);
      await seeder.builder().attempted(imageRef('a'));
    }
    expect(warning).toContain('cannot run qemu-img');
    const program = await fakeQemuImg(root, '#!/bin/sh\n[ "$1" = --version ]\n');
    await seeder.clock.advance(60_000);
    expect(await seeder.outcome('a')).toContain('qemu-img info failed');
    expect(warning).toBeUndefined();
    await rm(program);
  });

  test('logs the output of qemu-img, but does not send it to hosts', async () => {
    const program = await fakeQemuImg(root, '#!/bin/sh\n[ "$1" = --version ] && exit\necho guest data >&2\nexit 1\n');
    await seeder.seed('a', qcow2(), { format: 'qcow2' });
    expect(await seeder.outcome('a')).toContain('qemu-img info failed: guest data');
    expect(seeder.builder().findObstacle(imageRef('a'))?.reason).toBe('qemu-img info failed');
    await rm(program);
  });

  test('runs qemu-img with resource limits and minimal privileges, and kills it on timeout', async () => {
    const program = await fakeQemuImg(root, HANGING);
    vi.stubEnv('OS_PASSWORD', 'secret');
    await seeder.seed('a', qcow2(), { format: 'qcow2' });
    await expect.poll(findHanging).toHaveLength(1);
    const [hanging = ''] = await findHanging();
    const limits = await readFile(join(hanging, 'limits'), 'utf8');
    expect(limits).toMatch(/cpu time +30 +30 /);
    expect(limits).toMatch(/address space +1073741824 +1073741824 /);
    for (const name of ['file size', 'processes']) expect(limits).toMatch(new RegExp(`Max ${name} +\\d+ +\\d+ `));
    expect(await readFile(join(hanging, 'status'), 'utf8')).toMatch(/CapPrm:\t0+\n/);
    expect(await readFile(join(hanging, 'environ'), 'utf8')).not.toContain('secret');
    expect((await stat(join(root, 'converting'))).mode & 0o777).toBe(0o700);
    await seeder.clock.advance(DAY_MS);
    expect(await seeder.outcome('a')).toContain('timed out');
    expect(seeder.builder().findObstacle(imageRef('a'))?.reason).toBe('the conversion timed out');
    expect(await findHanging()).toEqual([]);
    await rm(program);
  });
});

test('lets a snapshot wait until the raw image of its base image has been built or has failed', async () => {
  await seeder.seed('a', noise(1), { format: 'raw' });
  await seeder.seed('b', qcow2(), { format: 'raw' });
  const snapshot = { ref: imageRef('s'), name: 's', imageBytes: 1, hash: undefined, format: 'qcow2', version: '' };
  for (const name of ['a', 'b']) await seeder.builder().awaitBaseImage({ ...snapshot, baseImage: imageRef(name) }, {});
  expect(seeder.builder().isBuilding(imageRef('a'))).toBe(false);
  expect(await seeder.rawImageOf('a')).toBeDefined();
  expect(await seeder.rawImageOf('b')).toBeUndefined();
});

test("adopts another seeder's raw image only if a conversion would otherwise be needed", async () => {
  const asked: unknown[] = [];
  const adopting = createSeederWithRawImages(join(root, 'adopting'), {
    async adoptRawImage(rawImage) {
      asked.push(rawImage);
      return await rawImageOf('a');
    },
  });
  await seeder.seed('a', noise(1), { format: 'raw' });
  await expectRawImage('a', noise(1));
  await adopting.seed('a', noise(1), { format: 'raw' });
  await adopting.seed('b', disk(1));
  expect([await adopting.outcome('a'), await adopting.outcome('b')]).toEqual([PUBLISHED, PUBLISHED]);
  expect(asked).toEqual([{ ...rawImageKey(imageKeyOf(await recordOf('a')) as ImageKey), dedupScope: publicScope }]);
  expect(adopting.cache.usage().cachedBytes).toBe(2 * BYTES);
  await adopting.close();
});
