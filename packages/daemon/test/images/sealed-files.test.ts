import { mkdtemp, readdir, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { ImageLocator, PeerId } from '@quarry/content';
import { createVirtualClock } from '@quarry/runtime';
import { afterEach, beforeEach, expect, test } from 'vitest';
import { openSealedFiles } from '../../src/images/sealed-files.ts';

const KEEP_MS = 1_000_000;
const [one, two, three] = ['1', '2', '3'].map((name) => name.repeat(64) as ImageLocator) as [
  ImageLocator,
  ImageLocator,
  ImageLocator,
];
const [a, b] = ['12D3KooWA' as PeerId, '12D3KooWB' as PeerId];
/** Each takes a block of the disk. */
const BLOCK_BYTES = 4096;
const bytes = (value: number, length = 10): Uint8Array => new Uint8Array(length).fill(value);
const clock = createVirtualClock(Date.now());
let directory: string;
const open = (blocks = 10) =>
  openSealedFiles({ clock }, directory, { maxBytes: blocks * BLOCK_BYTES, keepMs: KEEP_MS });

beforeEach(async () => {
  directory = await mkdtemp(join(tmpdir(), 'sealed-'));
});
afterEach(() => rm(directory, { recursive: true }));

test('keeps the latest of each author, also when it is opened again', async () => {
  const files = await open();
  await files.put(one, a, bytes(1));
  await files.put(one, b, bytes(2));
  await files.put(one, a, bytes(3));
  await writeFile(join(directory, `${two}-${a}.new`), 'cut off by a crash');
  for (const again of [files, await open()]) {
    expect(new Set([(await again.find(one, 0))?.[0], (await again.find(one, 1))?.[0]])).toEqual(new Set([2, 3]));
    expect(await again.find(one, 2)).toBeUndefined();
    expect(await again.find(two, 0)).toBeUndefined();
  }
});

test('makes room at the cost of the author that takes most', async () => {
  const files = await open(4);
  await files.put(one, a, bytes(1));
  for (const locator of [one, two, three]) await files.put(locator, b, bytes(2));
  await files.put(two, a, bytes(3));
  expect((await files.find(one, 0))?.[0]).toBe(1);
  expect(await files.find(one, 1)).toBeUndefined();
  expect(await files.put(one, a, bytes(1, 4 * BLOCK_BYTES + 1))).toBe(false);
});

test('deletes what is older than its time', async () => {
  const files = await open();
  await files.put(one, a, bytes(1));
  await clock.advance(KEEP_MS + 1);
  await files.put(two, a, bytes(2));
  expect(await readdir(directory)).toEqual([`${two}-${a}`]);
});

test('versions that come together take the room of one', async () => {
  const files = await open(4);
  await files.put(two, b, bytes(2));
  for (let round = 0; round < 5; round += 1)
    await Promise.all([1, 2, 3].map((value) => files.put(one, a, bytes(value))));
  expect((await files.find(two, 0))?.[0]).toBe(2);
});
