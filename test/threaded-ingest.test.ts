// A fast ingest writes its packs on worker threads. A slow machine would never start those threads, so these tests
// start them explicitly.
import { mkdtemp, open, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { publicScope } from '@quarry/content';
import { ingestImage } from '@quarry/image';
import { silentLogger, systemClock } from '@quarry/runtime';
import { createDiskCache } from '@quarry/cache';
import { expect, onTestFinished, test, vi } from 'vitest';
import { createCompute } from '../packages/image/src/threads/compute.ts';
import type { Compute } from '../packages/image/src/threads/compute.ts';
import { noise } from '../packages/image/test/support/any-image.ts';
import { readImage } from '../packages/image/test/support/read-image.ts';
import { streamOf } from '../packages/image/test/support/streams.ts';
import { anyRef, createTestNode } from '../packages/image/test/support/test-node.ts';

const MIB = 2 ** 20;

async function startThreads(maxThreads: number): Promise<Compute> {
  const compute = createCompute({ maxThreads });
  onTestFinished(() => compute.close());
  await compute.warmUp();
  return compute;
}

// Small buffers are coalesced in shared memory. Large buffers are not copied, and the main thread writes them.
test.for([
  { threads: 1, lengths: [16_384] },
  { threads: 2, lengths: [70_001, 300_000, 900_000, 3 * MIB] },
])(
  'an image is intact after $threads worker threads have written buffers of $lengths bytes',
  async ({ threads, lengths }) => {
    const directory = await mkdtemp(join(tmpdir(), 'quarry-ingest-'));
    onTestFinished(() => rm(directory, { recursive: true }));
    const disk = await createDiskCache(
      { clock: systemClock, logger: silentLogger },
      { directory, reserveBytes: 0, reserveFraction: 0 },
    );
    onTestFinished(() => disk.close());
    const compute = await startThreads(threads);
    const write = vi.spyOn(compute, 'write');
    const node = { ...createTestNode(), cache: disk.packs, compute };
    const image = Buffer.concat([noise(9 * MIB, 1), Buffer.alloc(MIB), noise(MIB, 1), noise(7 * MIB + 123, 2)]);
    const source = { ref: anyRef, dedupScope: publicScope, bytes: streamOf(image, lengths), imageBytes: image.length };
    const { manifest } = await ingestImage(node, source);
    expect(write).toHaveBeenCalled();
    expect((await readImage(node, manifest)).equals(image)).toBe(true);
  },
);

test('a failed write on a worker thread rejects with the system error code', async () => {
  const compute = await startThreads(1);
  await using file = await open('/dev/null', 'r');
  const parts = [new Uint8Array(new SharedArrayBuffer(100))];
  await expect(compute.write({ fd: file.fd, position: 0, parts })).rejects.toMatchObject({ code: 'EBADF' });
});
