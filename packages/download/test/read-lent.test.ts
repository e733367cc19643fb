import { ftruncateSync, writeSync } from 'node:fs';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { publicDomain } from '@quarry/content';
import fc from 'fast-check';
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, test } from 'vitest';
import { opened as open, targetOf } from './support/open-images.ts';
import { createCompute, type Compute } from '@quarry/image';
import { anyImage, diskImage } from '../../image/test/support/any-image.ts';
import { connect } from '../../image/test/support/fetch-node.ts';
import { lendingStore } from '../../image/test/support/lending-store.ts';
import { createTestNode, ingestBytes } from '../../image/test/support/test-node.ts';
import { propertyRuns } from '../../../test/setup/property-runs.ts';

const CHUNK = 65536;
const image = Buffer.concat([diskImage(60, 1), Buffer.alloc(40 * CHUNK), diskImage(100, 2)]);

let directory = '';
beforeEach(async () => {
  directory = await mkdtemp(join(tmpdir(), 'quarry-read-'));
});
afterEach(() => rm(directory, { recursive: true }));

let compute: Compute;
beforeAll(async () => {
  compute = createCompute({ maxThreads: 1 });
  await compute.warmUp();
});
afterAll(() => compute.close());

/** Reads the image and recycles each buffer two buffers later. Counts the chunks that other threads have read. */
async function read(bytes: Uint8Array, compute: Compute, spoil?: (fd: number) => void): Promise<[Buffer, number]> {
  const node = createTestNode();
  const { record } = await ingestBytes(node, bytes, { hash: 'sha256' });
  const packs = await mkdtemp(join(directory, 'packs-'));
  const store = lendingStore(node.store, packs, spoil);
  const { hash, ref, imageBytes } = record;
  if (!hash) throw new Error('one was asked for');
  const deps = { ...connect({ ...node, store }, [node], []), compute };
  const opened = await open(deps, { ...targetOf(Buffer.alloc(0)), ref, imageBytes, hash, domain: publicDomain });
  const parts: Buffer[] = [];
  let last: Uint8Array | undefined;
  for await (const part of opened.bytes) {
    parts.push(Buffer.from(part));
    if (last) opened.recycle(last);
    last = part;
  }
  await store.close();
  return [Buffer.concat(parts), store.lent.chunks];
}

describe('a stream whose reader gives its buffers back', () => {
  test('is read by other threads, and the same', async () => {
    const [all, lentChunks] = await read(image, compute);
    expect(all.equals(image)).toBe(true);
    expect(lentChunks).toBeGreaterThan(60);
    await fc.assert(
      fc.asyncProperty(anyImage, async (bytes) => {
        const [same] = await read(bytes, compute);
        expect(Buffer.compare(same, bytes)).toBe(0);
      }),
      { numRuns: propertyRuns(15) },
    );
  });

  test.for([
    ['a byte of the file is another', (fd: number): unknown => writeSync(fd, Buffer.of(0, 1, 2, 3), 0, 4, 150 * CHUNK)],
    ['a frame of it is none', (fd: number): unknown => writeSync(fd, Buffer.alloc(1000), 0, 1000, 148 * CHUNK)],
    ['it is shorter than it was', (fd: number) => ftruncateSync(fd, 130 * CHUNK)],
  ] as const)('is right where %s', async ([, spoil]) => {
    const [all, lentChunks] = await read(image, compute, spoil);
    expect(lentChunks).toBeGreaterThan(60);
    expect(all.equals(image)).toBe(true);
  });

  test('goes on when the thread dies', async () => {
    const dying = createCompute({ maxThreads: 1 });
    await dying.warmUp();
    const [all] = await read(image, dying, () => void dying.close());
    expect(all.equals(image)).toBe(true);
  });
});
