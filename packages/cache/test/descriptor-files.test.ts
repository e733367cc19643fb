import { mkdtemp, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { createPackDescriptor, digestOf, publicScope } from '@quarry/content';
import { expect, onTestFinished, test } from 'vitest';
import { createDescriptorFiles } from '../src/descriptor-files.ts';
import { parentDirectory } from './temporary-cache.ts';

test('all users of a descriptor share one instance, even if it does not fit in the descriptor cache', async () => {
  const packs = await mkdtemp(join(parentDirectory(), 'quarry-descriptors-'));
  onTestFinished(() => rm(packs, { recursive: true, force: true }));
  const descriptor = createPackDescriptor({
    dedupScope: publicScope,
    digests: digestOf(Uint8Array.of(1)),
    lengths: [1],
  });
  const files = createDescriptorFiles({ packs, cacheBytes: 0 });
  await files.write(descriptor);
  expect(await files.load(descriptor.id)).toBe(descriptor);

  const reopened = createDescriptorFiles({ packs, cacheBytes: 0 });
  const loaded = await reopened.load(descriptor.id);
  expect(await reopened.load(descriptor.id)).toBe(loaded);
  await reopened.remove(descriptor.id);
  await expect(reopened.load(descriptor.id)).rejects.toMatchObject({ code: 'ENOENT' });
  expect(loaded.id).toBe(descriptor.id);
});
