// A seeder serves images from their files without a copy. Chunks of a deleted file are read again from another file.
import { hash } from 'node:crypto';
import { rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { Readable } from 'node:stream';
import { domain, guestViewRef, imageRef } from '@quarry/content';
import { ingestImage } from '@quarry/image';
import { createSeededRandom } from '@quarry/runtime';
import { expect, onTestFinished, test } from 'vitest';
import { openDiskSeeder } from '../test-seeder.ts';
import { seedServiceOf } from './watching-seeder.ts';

const MIB = 2 ** 20;
const BASE = createSeededRandom(1).bytes(2 * MIB);
const SNAPSHOT = Buffer.concat([BASE.subarray(0, MIB), createSeededRandom(2).bytes(MIB), BASE.subarray(MIB)]);

async function start() {
  const seeder = await openDiskSeeder({ isInPlace: true });
  onTestFinished(seeder.close);
  const { seedService } = seedServiceOf(seeder, seeder.origin, 1);
  onTestFinished(() => seedService.close());
  const at = (name: string): string => join(seeder.directory, name);
  await writeFile(at('base.raw'), BASE);
  await writeFile(at('snapshot.raw'), SNAPSHOT);
  const seed = async (name: string): Promise<void> => {
    const { signal } = new AbortController();
    const image = await seedService.describe(imageRef(name), { signal });
    await seedService.seed(image, { signal, offers: [], isAwaited: () => false, demand: () => 'kept', onRead() {} });
  };
  return { ...seeder, seedService, at, seed };
}

test('images that share chunks take no room, and one outlives the file in which the other lay', async () => {
  const { store, seedService, at, seed, read } = await start();
  await seed('base.raw');
  await seed('snapshot.raw');
  expect(store.usage().storedBytes).toBe(0);
  expect(store.usage().presentBytes).toBeLessThan(3.2 * MIB);
  expect(Buffer.compare(await read(imageRef('snapshot.raw')), SNAPSHOT)).toBe(0);

  await rm(at('base.raw'));
  await seedService.drop({ ref: imageRef('base.raw'), imageBytes: 0 });
  expect(await seedService.keep(imageRef('snapshot.raw'))).toBe(false);
  await seed('snapshot.raw');
  expect(await seedService.keep(imageRef('snapshot.raw'))).toBe(true);
  expect(Buffer.compare(await read(imageRef('snapshot.raw')), SNAPSHOT)).toBe(0);
  expect(store.usage().storedBytes).toBe(0);
});

test('a guest view keeps its chunks when the file of its image is deleted', async () => {
  const { at, seed, read, ...deps } = await start();
  const disk = Buffer.from(BASE).fill(Buffer.of(0x55, 0xaa), 510, 512); // a boot sector: it is cut as its view is
  await writeFile(at('disk.raw'), disk);
  await seed('disk.raw');
  const viewOf = {
    ref: imageRef('disk.raw'),
    imageBytes: disk.length,
    hash: { algorithm: 'sha256', value: hash('sha256', disk) },
  } as const;
  const [ref, raw] = [guestViewRef(imageRef('disk.raw')), disk.subarray(0, MIB)];
  const source = { ref, viewOf, domain: domain('public') };
  await ingestImage(deps, { ...source, bytes: Readable.from([Buffer.from(raw)]) });
  await writeFile(at('disk.raw'), '');
  await rm(at('disk.raw'));
  expect((await read(ref)).equals(raw)).toBe(true);
});
