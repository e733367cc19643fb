import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { imageCatalogSuite, sampleManifest, sampleRecord } from '@quarry/content/conformance';
import { silentLogger as logger } from '@quarry/runtime';
import { expect, onTestFinished, test } from 'vitest';
import { manifestKey, refPrefix, usesPrefix } from '../src/database-keys.ts';
import { openDatabase } from '../src/database.ts';
import { createDiskImageCatalog } from '../src/disk-image-catalog.ts';
import { temporaryCache } from './temporary-cache.ts';

imageCatalogSuite('the disk image catalog', {
  create: async () => {
    const temporary = await temporaryCache();
    return {
      catalog: temporary.cache.images,
      close: () => temporary.cache.close(),
      reopen: async () => (await temporary.reopen()).images,
      dispose: () => temporary.dispose(),
    };
  },
  capabilities: { isDurable: true },
});

async function temporaryIndex() {
  const directory = await mkdtemp(join(tmpdir(), 'quarry-catalog-'));
  onTestFinished(() => rm(directory, { recursive: true }));
  const database = await openDatabase(directory, { cacheBytes: 2 ** 20, writeBufferBytes: 2 ** 16, logger });
  onTestFinished(() => database.close());
  return { database, open: () => createDiskImageCatalog({ database, logger, directory }) };
}

test.each([
  ['the use counts', usesPrefix, 2],
  ['an image record', refPrefix(sampleRecord({ ref: 'a' }).ref), 1],
])('rebuilds the pack use counts after the index loses %s', async (_what, prefix, uses) => {
  const { database, open } = await temporaryIndex();
  const catalog = open();
  const manifest = sampleManifest(1);
  await catalog.putManifest(manifest);
  for (const ref of ['a', 'b']) await catalog.putRecord(sampleRecord({ ref }));
  const deletions = await Array.fromAsync(database.scan(prefix), ({ key }) => ({ key, value: undefined }));
  await database.write(deletions, { isDurable: false });
  expect(await open().countUses(manifest.packs)).toEqual([uses]);
});

test('skips a corrupt image record or manifest and still returns the others', async () => {
  const { database, open } = await temporaryIndex();
  const catalog = open();
  const [damaged, good] = [sampleRecord({ ref: 'damaged' }), sampleRecord({ ref: 'good' })];
  const manifest = sampleManifest(1);
  await Promise.all([catalog.putRecord(damaged), catalog.putRecord(good), catalog.putManifest(manifest)]);
  const keys = [
    manifestKey(manifest.id),
    ...(await Array.fromAsync(database.scan(refPrefix(damaged.ref)), ({ key }) => key)),
  ];
  await database.write(
    keys.map((key) => ({ key, value: Uint8Array.of(1, 2, 3) })),
    { isDurable: false },
  );
  expect(await Array.fromAsync(catalog.listRecords(), ({ ref }) => ref)).toEqual(['good']);
  expect(await catalog.findManifest(manifest.id)).toBeUndefined();
});
