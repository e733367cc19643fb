import { expect, test, vi } from 'vitest';
import { diskImage } from '../../../../image/test/support/any-image.ts';
import { createFetchNode } from '../../../../image/test/support/fetch-node.ts';
import { anyRef, createTestNode, ingestBytes } from '../../../../image/test/support/test-node.ts';
import { findRawImage } from '../../../src/features/mount/mounted-files.ts';

test('the store begins no file for an image that is refused because it is not raw', async () => {
  const seeder = createTestNode();
  await ingestBytes(seeder, Buffer.concat([Buffer.from('QFI\xfb\0\0\0\x03', 'latin1'), diskImage(20, 1)]));
  const node = createFetchNode(seeder, [seeder]);
  const beginImage = vi.fn(async () => {});
  const deps = { ...node, origin: undefined, store: { ...node.store, beginImage } };
  expect(await findRawImage(deps, anyRef, new AbortController())).toBeUndefined();
  expect(node.store.usage().presentBytes).toBeGreaterThan(0);
  expect(beginImage).not.toHaveBeenCalled();
});
