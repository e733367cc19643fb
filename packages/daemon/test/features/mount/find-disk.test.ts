import { imageRef } from '@quarry/content';
import { expect, test, vi } from 'vitest';
import { diskImage } from '../../../../image/test/support/any-image.ts';
import { createFetchNode } from '../../../../image/test/support/fetch-node.ts';
import { createTestNode, ingestBytes } from '../../../../image/test/support/test-node.ts';
import { isRawDisk } from '../../../src/features/mount/find-disk.ts';

test('the store begins no file for an image that is refused because it is not raw', async () => {
  const seeder = createTestNode();
  const image = await ingestBytes(
    seeder,
    Buffer.concat([Buffer.from('QFI\xfb\0\0\0\x03', 'latin1'), diskImage(20, 1)]),
  );
  const node = createFetchNode(seeder, [seeder]);
  const beginImage = vi.fn(async () => {});
  const deps = { ...node, origin: undefined, store: { ...node.store, beginImage } };
  expect(await isRawDisk(deps, { ...image, format: undefined }, new AbortController())).toBe(false);
  expect(node.store.usage().presentBytes).toBeGreaterThan(0);
  expect(beginImage).not.toHaveBeenCalled();
});

test.for([
  ['a disk', 'aa55', '', true],
  ['an archive', '0000', '', false],
  ['a VHD of fixed size', 'aa55', 'conectix', false],
] as const)('only a raw disk stands in for a missing view: %s', async ([, bootSignature, footer, isRaw]) => {
  const bytes = Buffer.alloc(200 * 512, 'data');
  bytes.writeUInt16LE(Number.parseInt(bootSignature, 16), 510);
  bytes.write(footer, bytes.length - 512);
  const seeder = createTestNode();
  const image = { ...(await ingestBytes(seeder, bytes)), format: undefined };
  expect(await isRawDisk(createFetchNode(seeder, [seeder]), image, new AbortController())).toBe(isRaw);
});

test('a VHD that has lost its end is not shown as a shorter disk', async () => {
  const seeder = createTestNode();
  const image = await ingestBytes(seeder, Buffer.alloc(200 * 512, 'data').fill('55aa', 510, 512, 'hex'));
  const cut = { ...image, record: { ...image.record, ref: imageRef('cut.vhd') }, format: undefined };
  expect(await isRawDisk(createFetchNode(seeder, [seeder]), cut, new AbortController())).toBe(false);
});
