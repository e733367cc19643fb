import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { imageCatalogSuite, sampleManifest, sampleRecord } from '@quarry/content/conformance';
import { silentLogger as logger } from '@quarry/runtime';
import { expect, onTestFinished, test } from 'vitest';
import { manifestKey, refPrefix } from '../src/database-keys.ts';
import { openDatabase } from '../src/database.ts';
import { createDiskImageCatalog } from '../src/disk-image-catalog.ts';
import { temporaryStore } from './temporary-store.ts';

imageCatalogSuite('the disk image catalog', {
  create: async () => {
    const temporary = await temporaryStore();
    return {
      catalog: temporary.store.images,
      close: () => temporary.store.close(),
      reopen: async () => (await temporary.reopen()).images,
      dispose: () => temporary.dispose(),
    };
  },
  capabilities: { isDurable: true },
});

test('a damaged record or manifest is skipped, and the others are still found', async () => {
  const directory = await mkdtemp(join(tmpdir(), 'quarry-catalog-'));
  onTestFinished(() => rm(directory, { recursive: true }));
  const database = await openDatabase(directory, { cacheBytes: 2 ** 20, writeBufferBytes: 2 ** 16, logger });
  onTestFinished(() => database.close());
  const catalog = createDiskImageCatalog({ database, logger, directory });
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
