import { domain } from '@quarry/content';
import { sampleRecord } from '@quarry/content/conformance';
import { createMemoryImageCatalog, createMemoryPackStore } from '@quarry/content/memory';
import { silentLogger } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { forgetUnsafeImages } from '../../src/images/unsafe-images.ts';

test('unsafe images are also deleted from a store that opens late', async () => {
  const catalog = createMemoryImageCatalog();
  const forgotten = Promise.withResolvers<string>();
  const forget = async (ref: string) => {
    forgotten.resolve(ref);
    return { packs: 0, bytes: 0 };
  };
  const parts = { store: createMemoryPackStore(), catalog, images: { forget }, logger: silentLogger };
  await forgetUnsafeImages({ ...parts, storeLoss: () => AbortSignal.abort() });
  await catalog.putRecord({ ...sampleRecord({ ref: 'old' }), domain: domain('project:p1') });
  expect(await forgotten.promise).toBe('old');
});
