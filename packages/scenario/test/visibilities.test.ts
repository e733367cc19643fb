import { expect, test } from 'vitest';
import { visibilities } from '../src/index.ts';
import { stormOf } from './storms.ts';

const image = (...packs: readonly number[]) => ({
  name: 'x',
  runs: packs.map((pack) => ({ pack, firstChunk: 0, chunkCount: 1 })),
});
const unshelve = (host: number, index: number) => ({ host, image: index, atMs: 0 });

test('makes base images public and snapshots private', () => {
  const images = [image(0), image(0, 1), image(0, 2)];
  const unshelves = [unshelve(0, 1), unshelve(1, 2)];
  expect(visibilities(stormOf({ images, unshelves }))).toEqual(['public', 'private', 'private']);
});

test('makes an image public if several hosts unshelve it', () => {
  const images = [image(0), image(1)];
  const unshelves = [unshelve(0, 0), unshelve(1, 0), unshelve(1, 1)];
  expect(visibilities(stormOf({ images, unshelves }))).toEqual(['public', 'private']);
});
