import { readdir, readFile, rename, rm, stat, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { fullChunkSet } from '@quarry/content';
import { openImageFile } from '@quarry/download';
import { removeImage } from '@quarry/image';
import * as fc from 'fast-check';
import { beforeAll, expect, test, vi } from 'vitest';
import { propertyRuns } from '../../../../test/setup/property-runs.ts';
import { connect } from '../../../image/test/support/fetch-node.ts';
import { createTestNode } from '../../../image/test/support/test-node.ts';
import type { IdleOptions } from '../../src/lazy/lazy-port.ts';
import { CHUNK, numbers, publishRawImage } from './sample-raw-image.ts';
import type { SampleRawImage } from './sample-raw-image.ts';
import { createLazyHost } from './lazy-host.ts';
import type { LazyHost } from './lazy-host.ts';

const seeder = createTestNode();
/** Contains zero runs and duplicate chunks. */
let rawImage: SampleRawImage;
/** Chunk `i` of this image is chunk `i` of its only pack. */
let plain: SampleRawImage;
beforeAll(async () => {
  rawImage = await publishRawImage(
    seeder,
    'disk',
    [...numbers(1, 20), 0, 0, 0, 3, 4, ...numbers(21, 6), 0],
    'project:a',
  );
  plain = await publishRawImage(seeder, 'plain', numbers(100, 80));
});

const open = async ({ daemon, directory }: LazyHost, opened: SampleRawImage, label = 'base'): Promise<string> =>
  (await daemon.files.open(opened, { directory, label, timeoutMs: 1000 })).name;
const until = (check: () => Promise<void>): Promise<void> => vi.waitFor(check, { timeout: 100_000, interval: 5 });
const statesOf = async ({ directory }: LazyHost): Promise<string[]> =>
  (await readdir(directory)).filter((name) => name.endsWith('.state'));
const untilGone = (host: LazyHost): Promise<void> =>
  until(async () => expect([await statesOf(host), await host.daemon.files.list()]).toEqual([[], []]));
async function expectNothingKept({ daemon, directory, world }: LazyHost): Promise<void> {
  expect([(await daemon.cache.pins()).size, world.references, await daemon.files.list()]).toEqual([0, 0, []]);
  expect((await readdir(directory)).filter((name) => /\.(json|link|head|state)$/.test(name))).toEqual([]);
}

test.for([false, true])(
  'keeps an owner after a crash before NAME.json was written only if the owner has a link (link: %s)',
  async (hasLink) => {
    await using host = await createLazyHost(seeder);
    const name = await open(host, rawImage);
    host.world.hasLink = hasLink;
    await host.restart({ whileStopped: () => rm(join(host.directory, `${name}.json`)) });
    if (hasLink) {
      await until(async () => expect(host.world.isFilling).toBe(true));
      host.world.mayFill = true;
    }
    await untilGone(host);
    expect((await readdir(host.root)).includes('base')).toBe(hasLink);
    await expectNothingKept(host);
  },
);

test.for([
  ['an idle file', {}],
  ['a file that is being filled', undefined],
] as const)('makes the chunks of %s evictable as soon as its only owner cancels', async ([, idle]) => {
  await using host = await createLazyHost(seeder);
  const { daemon, directory } = host;
  const opened = await daemon.files.open(plain, { directory, label: 'base', timeoutMs: 1000, idle });
  await host.read(opened.name, 0, 5 * CHUNK);
  await daemon.cache.evict(0);
  expect(daemon.cache.usage().presentBytes).toBeGreaterThan(0);
  await opened.cancel();
  await daemon.cache.evict(0);
  expect(daemon.cache.usage().presentBytes).toBe(0);
  await expectNothingKept(host);
});

test.for(['base', 'other'])('keeps a canceled file that was also opened for the owner "%s"', async (label) => {
  for (const canceled of [0, 1]) {
    await using host = await createLazyHost(seeder);
    const { daemon, directory } = host;
    const openAs = (owner: string) => daemon.files.open(plain, { directory, label: owner, timeoutMs: 1000, idle: {} });
    const opened = [await openAs('base'), await openAs(label)];
    await opened[canceled]?.cancel();
    expect((await daemon.cache.pins()).size).toBe(1);
    await host.read(plain.manifest.id, 0, CHUNK);
  }
});

test('serves correct data and delivers the file to every owner despite restarts, deletions and failures', async () => {
  const read = fc.record({ offset: fc.nat(rawImage.bytes.length - 1), length: fc.integer({ min: 1, max: 5 * CHUNK }) });
  const disruption = fc.constantFrom(
    'restart',
    'wipe',
    'delete',
    'evict',
    'isCacheFailing',
    'isWriterOffline',
    'seeder',
    'mayFill',
  );
  const steps = fc.array(fc.tuple(disruption, read), { minLength: 4, maxLength: 8 });
  const check = fc.property(steps, async (all) => {
    await using host = await createLazyHost(seeder);
    const { world } = host;
    const name = await open(host, rawImage, 'one');
    await open(host, rawImage, 'two');
    for (const [step, { offset, length }] of all) {
      if (step === 'restart') await host.restart();
      else if (step === 'wipe') await host.restart({ isWiped: true });
      else if (step === 'delete') await removeImage(host.daemon, rawImage.record.ref);
      else if (step === 'evict') await host.daemon.cache.evict(0);
      else if (step === 'seeder') world.isSeederOffline = true;
      else world[step] = !world[step];
      const wanted = rawImage.bytes.subarray(offset, offset + length);
      // Fall back to the complete file once the daemon has released it, as `quarry fuse` does.
      const readRaw = async () =>
        (await readFile(join(host.directory, `${name}.raw`))).subarray(offset, offset + length);
      const reading = host.read(name, offset, wanted.length).catch(readRaw);
      setTimeout(() => (world.isSeederOffline = false), 5);
      expect((await reading).equals(wanted)).toBe(true);
    }
    Object.assign(world, { mayFill: true, isCacheFailing: false, isWriterOffline: false });
    await untilGone(host);
    for (const label of ['one', 'two'])
      expect((await readFile(join(host.root, label))).equals(rawImage.bytes)).toBe(true);
    await expectNothingKept(host);
  });
  await fc.assert(check, { numRuns: Number(process.env.QUARRY_LAZY_RUNS ?? propertyRuns(4)) });
});

test('serves zeros and previously read chunks without a source, even after a deletion, an eviction and a restart', async () => {
  await using host = await createLazyHost(seeder);
  const name = await open(host, rawImage);
  await host.read(name, 0, CHUNK);
  const listed = { doneBytes: CHUNK, totalBytes: 28 * CHUNK, instances: ['instance of base'] };
  await until(async () => expect(await host.daemon.files.list()).toMatchObject([listed]));
  host.world.isSeederOffline = true;
  await removeImage(host.daemon, rawImage.record.ref);
  await host.daemon.cache.evict(0);
  await host.restart();
  expect(await host.read(name, 7, 100)).toEqual(rawImage.bytes.subarray(7, 107));
  expect(await host.read(name, 21 * CHUNK, 100)).toEqual(Buffer.alloc(100));
  await expect(host.read(name, rawImage.bytes.length, 2)).rejects.toThrow('416');
  const [state = ''] = await statesOf(host);
  expect((await stat(join(host.directory, state))).mode & 0o77).toBe(0);
  await until(async () => expect(host.world.isFilling).toBe(true));
  expect(await host.daemon.catalog.findRecords(rawImage.record.ref)).toEqual([]);

  Object.assign(host.world, { isSeederOffline: false, mayFill: true });
  await untilGone(host);
  expect(await host.daemon.catalog.findRecords(rawImage.record.ref)).toEqual([]);
});

test.for([false, true])(
  'downloads a lazy file that was opened as idle only if a disk uses its link (used: %s)',
  async (isLinkUsed) => {
    await using host = await createLazyHost(seeder);
    const { world, directory } = host;
    Object.assign(world, { mayFill: true, freeBytes: 0 });
    const { name } = await host.daemon.files.open(rawImage, {
      directory,
      label: 'base',
      timeoutMs: 1000,
      idle: {},
    });
    expect(await host.read(name, 7, 100)).toEqual(rawImage.bytes.subarray(7, 107));
    await host.restart();
    world.linkChecks = 0;
    await until(async () => expect(world.linkChecks).toBeGreaterThan(2));
    expect([world.fetches, world.references, await host.daemon.files.list()]).toEqual([[], 1, []]);

    world.isLinkUsed = isLinkUsed;
    await removeImage(host.daemon, rawImage.record.ref);
    await untilGone(host);
    await expectNothingKept(host);
    if (isLinkUsed) expect((await readFile(join(host.root, 'base'))).equals(rawImage.bytes)).toBe(true);
    else expect([world.fetches, host.daemon.cache.usage().presentBytes]).toEqual([[], 0]);
  },
);

test('needs no seeder if an idle owner supplies the chunks, even if the file is used after the image is deleted', async () => {
  await using host = await createLazyHost(seeder);
  const { world, directory } = host;
  Object.assign(world, { mayFill: true, isKept: false });
  const options = { directory, label: 'base', timeoutMs: 1000 };
  await expect(host.daemon.files.open(rawImage, { ...options, idle: {} })).rejects.toThrow('no seeder');
  const { name } = await host.daemon.files.open(rawImage, {
    ...options,
    idle: { arriving: [{ from: 0, to: rawImage.bytes.length }] },
  });
  for (let at = 0; at < rawImage.bytes.length; at += CHUNK) await host.read(name, at, CHUNK);
  expect(world.references).toBe(0);
  await host.restart();
  world.linkChecks = 0;
  await until(async () => expect(world.linkChecks).toBeGreaterThan(0));
  expect(world.references).toBe(0);

  Object.assign(world, { isSeederOffline: true, isLinkUsed: true });
  await removeImage(host.daemon, rawImage.record.ref);
  await untilGone(host);
  expect((await readFile(join(host.root, 'base'))).equals(rawImage.bytes)).toBe(true);
});

test('opens a snapshot that the seeder evicted only if the owner supplies its delta and the base image is pinned', async () => {
  const snapshot = await publishRawImage(seeder, 'snapshot', [...numbers(100, 78), 501, 502], 'project:a');
  await using host = await createLazyHost(seeder);
  const { world, directory } = host;
  const openIdle = (idle: IdleOptions | undefined) =>
    host.daemon.files.open(snapshot, { directory, label: 'base', timeoutMs: 1000, idle });
  const refusal = { code: 'LAZY_NO_PEERS' };
  const arriving = [{ from: 78 * CHUNK, to: 80 * CHUNK }];
  const base = { record: plain.record, manifest: plain.manifest, ranges: [{ from: 0, to: 78 * CHUNK }] };
  const copy = join(host.root, 'baseImage');
  await writeFile(copy, plain.bytes);
  world.evicted.add(snapshot.manifest.id);
  const unsafe = [{ arriving, copy }, { base }, { base, arriving: [{ from: 0, to: 79 * CHUNK }] }];
  for (const idle of unsafe) await expect(openIdle(idle)).rejects.toMatchObject(refusal);
  world.isKept = false;
  await expect(openIdle({ arriving, base })).rejects.toMatchObject(refusal);
  await expectNothingKept(host);

  world.isKept = true;
  const { name } = await openIdle({ arriving, base });
  await expect(openIdle(undefined), 'the changed blocks have not arrived yet').rejects.toMatchObject(refusal);
  await host.read(name, 78 * CHUNK, 2 * CHUNK);
  await host.restart({ whileStopped: async () => world.requested.clear() });
  await until(async () => expect(world.references).toBe(1));
  expect(await host.daemon.files.list()).toEqual([]);

  Object.assign(world, { mayFill: true, isLinkUsed: true });
  await untilGone(host);
  expect([...world.requested]).toEqual([plain.manifest.id]);
  expect((await readFile(join(host.root, 'base'))).equals(snapshot.bytes)).toBe(true);
  await expectNothingKept(host);
});

test.for([false, true])(
  'fills a snapshot from a deleted base image with different packs (base image cached: %s)',
  async (isHere) => {
    const source = createTestNode();
    const { bytes, ...baseImage } = await publishRawImage(source, 'baseImage', numbers(1, 6), 'project:b');
    const snapshot = await publishRawImage(source, 'snapshot', numbers(1, 6), 'project:a');
    for (const pack of snapshot.manifest.packs) await source.cache.dropChunks(pack, fullChunkSet(6));
    await using host = await createLazyHost(source);
    const { world, directory } = host;
    await using file = openImageFile(connect({ ...createTestNode(), ...host.daemon }, [source], [source]), baseImage);
    await (isHere ? file.fill() : file.describe());
    await file.close();
    const idle = { base: { ...baseImage, ranges: [{ from: 0, to: bytes.length }] }, copy: join(host.root, 'deleted') };
    const { name } = await host.daemon.files.open(snapshot, { directory, label: 'base', timeoutMs: 1000, idle });
    await removeImage(host.daemon, baseImage.record.ref);
    await host.daemon.cache.evict(0);
    world.isSourceLost = isHere;
    await host.restart();
    expect(await host.read(name, CHUNK - 5, 100)).toEqual(bytes.subarray(CHUNK - 5, CHUNK + 95));

    Object.assign(world, { mayFill: true, isLinkUsed: true });
    await untilGone(host);
    expect((await readFile(join(host.root, 'base'))).equals(bytes)).toBe(true);
    expect([...world.requested]).toEqual(isHere ? [] : [baseImage.manifest.id]);
    expect(baseImage.manifest.packs.filter((pack) => host.daemon.cache.present(pack))).toEqual([]);
  },
);

test.for([false, true])(
  "fills a lazy file from the matching data of its owner's local raw file (local file corrupt: %s)",
  async (isDamaged) => {
    await using host = await createLazyHost(seeder);
    const { world, directory } = host;
    world.mayFill = true;
    const copy = join(host.root, 'baseImage');
    const changedBytes = isDamaged ? rawImage.bytes.length : CHUNK;
    await writeFile(copy, Buffer.from(rawImage.bytes).fill(7, 0, changedBytes));
    const idle = { copy };
    const { name } = await host.daemon.files.open(rawImage, { directory, label: 'base', timeoutMs: 1000, idle });
    await host.read(name, 0, CHUNK);
    await host.restart();
    world.linkChecks = 0;
    await until(async () => expect(world.linkChecks).toBeGreaterThan(0));
    await until(async () => expect(world.references, 'Nova can delete the local raw file').toBe(1));

    Object.assign(world, { isSeederOffline: !isDamaged, isLinkUsed: true });
    await removeImage(host.daemon, rawImage.record.ref);
    await untilGone(host);
    expect((await readFile(join(host.root, 'base'))).equals(rawImage.bytes)).toBe(true);
  },
);

test("serves any read from an idle owner's local raw file although no other host has the chunks", async () => {
  await using host = await createLazyHost(seeder);
  const copy = join(host.root, 'baseImage');
  await writeFile(copy, rawImage.bytes);
  const owner = { directory: host.directory, label: 'base', timeoutMs: 1000, idle: { copy } };
  const { name } = await host.daemon.files.open(rawImage, owner);
  host.world.isSourceLost = true;
  for (let offset = 1; offset + 3 * CHUNK < rawImage.bytes.length; offset += 3 * CHUNK + 77) {
    const wanted = rawImage.bytes.subarray(offset, offset + 2 * CHUNK);
    expect(Buffer.from(await host.read(name, offset, wanted.length)).equals(wanted)).toBe(true);
  }
});

test.for(['missing', 'short', 'damaged'])(
  "serves a read from other hosts if an idle owner's local raw file is %s",
  async (fault) => {
    await using host = await createLazyHost(seeder);
    const copy = join(host.root, 'baseImage');
    if (fault !== 'missing') await writeFile(copy, Buffer.alloc(fault === 'short' ? 1 : rawImage.bytes.length, 7));
    const owner = { directory: host.directory, label: 'base', timeoutMs: 1000, idle: { copy } };
    const { name } = await host.daemon.files.open(rawImage, owner);
    expect(Buffer.from(await host.read(name, 1, 2 * CHUNK)).equals(rawImage.bytes.subarray(1, 1 + 2 * CHUNK))).toBe(
      true,
    );
  },
);

test('fails a pending read when its file is released, so that the FUSE server switches to the complete file', async () => {
  await using host = await createLazyHost(seeder);
  const owner = { directory: host.directory, label: 'base', timeoutMs: 1000, idle: {} };
  const { name } = await host.daemon.files.open(rawImage, owner);
  host.world.isSeederOffline = true;
  const refused = expect(host.read(name, 0, 1)).rejects.toThrow('503');
  await until(async () => expect(host.world.reported.size).toBe(1));
  host.world.isDraining = true; // removes the unused link
  await refused;
});

test('gives each owner a copy if the complete file cannot be hard-linked', async () => {
  await using host = await createLazyHost(seeder);
  for (const label of ['one', 'two']) await open(host, rawImage, label);
  Object.assign(host.world, { refusesLinks: true, mayFill: true });
  await untilGone(host);
  for (const label of ['one', 'two'])
    expect((await readFile(join(host.root, label))).equals(rawImage.bytes)).toBe(true);
  await expectNothingKept(host);
});

test('moves a corrupt state file aside and finishes downloading the other lazy files', async () => {
  await using host = await createLazyHost(seeder);
  const state = `${await open(host, rawImage, 'one')}.state`;
  await open(host, plain, 'two');
  await host.restart({ whileStopped: () => writeFile(join(host.directory, state), '{') });
  host.world.mayFill = true;
  await untilGone(host);
  expect(await readdir(host.directory)).toContain(`${state}.damaged`);
  expect((await readFile(join(host.root, 'two'))).equals(plain.bytes)).toBe(true);
});

test('fetches each chunk of a lazy file only once', async () => {
  await using host = await createLazyHost(seeder);
  host.world.mayFill = true;
  await open(host, plain);
  await untilGone(host);
  expect(host.world.fetches.flat().toSorted((a, b) => a - b)).toEqual(numbers(0, 80));
});

test('fetches only the requested chunks for the scattered reads of a guest boot', async () => {
  await using host = await createLazyHost(seeder);
  const name = await open(host, plain);
  // Read in descending order so that no read triggers readahead.
  const boot = numbers(0, 10).flatMap((i) => [79 - i, 9 - i]);
  for (const chunk of [...boot, ...boot]) await host.read(name, chunk * CHUNK + 512, 512);
  expect(host.world.directChunks).toBe(boot.length);
});

test.each([
  ['LAZY_DRAINING', { isDraining: true }],
  ['LAZY_NO_SPACE', { freeBytes: CHUNK }],
  ['LAZY_NO_PEERS', { isKept: false }],
])('leaves no state behind when a lazy file is rejected with %s', async (code, change) => {
  await using host = await createLazyHost(seeder);
  Object.assign(host.world, change);
  const onChange = vi.fn();
  host.daemon.catalog.onChange(onChange);
  await expect(open(host, rawImage)).rejects.toMatchObject({ code });
  expect(onChange.mock.calls.filter(([, records]) => records.length === 0)).toEqual([]);
  await expectNothingKept(host);
  await host.restart();
  await expectNothingKept(host);
});

test('does not give a new owner a completed file that an existing guest still reads, because it may be corrupt', async () => {
  await using host = await createLazyHost(seeder);
  host.world.mayFill = true;
  const name = await open(host, rawImage);
  await untilGone(host);
  await writeFile(join(host.root, 'base'), 'damage', { flag: 'r+' });
  await expect(open(host, rawImage)).rejects.toMatchObject({ code: 'LAZY_FILE_EXISTS' });
  await expectNothingKept(host);
  expect(await readdir(host.directory)).toContain(`${name}.raw`);
});

test('reads and fills a lazy file whose disk is mounted after the daemon has started', async () => {
  await using host = await createLazyHost(seeder);
  const { directory } = host;
  const name = await open(host, rawImage);
  await host.restart({ whileStopped: () => rename(directory, `${directory}.away`) });
  await rename(`${directory}.away`, directory);
  await until(async () => expect(await host.read(name, 7, 200)).toEqual(rawImage.bytes.subarray(7, 207)));
  host.world.mayFill = true;
  await untilGone(host);
  expect((await readFile(join(host.root, 'base'))).equals(rawImage.bytes)).toBe(true);
  await expectNothingKept(host);
});

test.for(['the download', 'a read'])('notifies the seeders when %s of a lazy file finds no source', async (waiter) => {
  await using host = await createLazyHost(seeder);
  const { world } = host;
  const name = await open(host, rawImage);
  await host.read(name, 0, 1);
  expect([...world.reported]).toEqual([]);
  world.isSeederOffline = true;
  world.mayFill = waiter === 'the download';
  const reading = waiter === 'a read' && host.read(name, 25 * CHUNK, 1);
  await until(async () => expect([...world.reported]).toEqual([rawImage.manifest.id]));
  world.isSeederOffline = false;
  await reading;
});

test('reads and fills a lazy file after the host has lost its cache', async () => {
  await using host = await createLazyHost(seeder);
  const { directory } = host;
  const { name } = await host.daemon.files.open(rawImage, {
    directory,
    label: 'base',
    timeoutMs: 1000,
    headBytes: 100,
  });
  await host.restart({ isWiped: true });
  expect(await readFile(join(directory, `${name}.head`))).toEqual(rawImage.bytes.subarray(0, 100));
  expect(await host.read(name, 7, 200)).toEqual(rawImage.bytes.subarray(7, 207));
  host.world.mayFill = true;
  await untilGone(host);
  expect((await readFile(join(host.root, 'base'))).equals(rawImage.bytes)).toBe(true);
  await expectNothingKept(host);
});

test.for(['Nova downloads the image', 'the source returns', 'no disk references it'])(
  'unlinks a lazy file after 15 minutes without a source, and releases it when %s',
  async (end) => {
    await using host = await createLazyHost(seeder);
    const { world } = host;
    Object.assign(world, { isSourceLost: true, isLinkUsed: true, mayFill: true });
    const name = await open(host, rawImage);
    await until(async () => expect(world.abandonedAtMs).toBeDefined());
    expect(world.abandonedAtMs).toBeGreaterThanOrEqual(15 * 60_000);
    await host.restart();
    await expect(open(host, rawImage)).rejects.toMatchObject({ code: 'LAZY_NO_PEERS' });

    if (end === 'Nova downloads the image') await writeFile(join(host.root, 'fetched-again'), rawImage.bytes);
    world.isSourceLost = end !== 'the source returns';
    world.isLinkUsed = end !== 'no disk references it';
    await untilGone(host);
    await expectNothingKept(host);
    if (world.isLinkUsed)
      expect((await readFile(join(host.directory, `${name}.raw`))).equals(rawImage.bytes)).toBe(true);
  },
);

test("finishes downloading a lazy file although a chmod has revoked the daemon's write permission", async () => {
  await using host = await createLazyHost(seeder);
  await open(host, plain);
  Object.assign(host.world, { isClosedToDaemon: true, mayFill: true });
  await untilGone(host);
  expect((await readFile(join(host.root, 'base'))).equals(plain.bytes)).toBe(true);
});
