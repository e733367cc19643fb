import { mkdtempDisposable, open, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { noise } from '../../image/test/support/any-image.ts';
import { findDifferingData } from '../src/writer/verify-disk.ts';
import { diskFileDeps } from './support/nova-host.ts';

/** Short clusters keep the file small, although the disk is read in several blocks of 512 clusters. */
const LENGTH = 64;
const COUNT = 1100;

test.for([
  { which: 'no cluster', wrong: [] },
  { which: 'the clusters at the edges of each block', wrong: [0, 511, 512, 1023, 1024, COUNT - 1] },
  { which: 'every cluster', wrong: Array.from({ length: COUNT }, (_, index) => index) },
])('reports $which as wrong in a disk that takes several blocks to read', async ({ wrong }) => {
  await using directory = await mkdtempDisposable(join(tmpdir(), 'quarry-differing-'));
  const right = noise(COUNT * LENGTH, 1);
  const written = Buffer.from(right);
  for (const index of wrong) written.writeUInt8(right.readUInt8(index * LENGTH) ^ 1, index * LENGTH);
  await writeFile(join(directory.path, 'disk'), written);
  await using file = await open(join(directory.path, 'disk'));
  const { compute } = diskFileDeps;
  // Only every second cluster of the guest's disk has data.
  const bytesOf = (cluster: number): Buffer => right.subarray((cluster / 2) * LENGTH, (cluster / 2 + 1) * LENGTH);
  const data = {
    clusters: Uint32Array.from({ length: COUNT }, (_, index) => 2 * index),
    rangeOf: (index: number) => ({ fd: file.fd, position: index * LENGTH, length: LENGTH }),
    digestsOf: (clusters: Uint32Array) => compute.digests(Array.from(clusters, bytesOf)),
  };
  expect([...(await findDifferingData(compute, data, {}))]).toEqual(wrong);
});
