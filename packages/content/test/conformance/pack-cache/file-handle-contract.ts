import { writeSync } from 'node:fs';
import { expect, test } from 'vitest';
import type { PackCache } from '../../../src/ports/pack-cache.ts';
import { samplePack } from '../sample-pack.ts';
import { expectBytes, expectCode } from './subject.ts';
import type { SuiteContext } from './subject.ts';

/**
 * Tests for caches that expose file descriptors to other threads. For any other cache, these tests return early and
 * pass.
 */
export function fileHandleTests({ open }: SuiteContext): void {
  const cacheWithHandles = async (): Promise<Required<PackCache> | undefined> => {
    const cache = await open();
    return cache.chunkFiles ? (cache as Required<PackCache>) : undefined;
  };

  test('stores data written through appendBy in order between the surrounding appends', async () => {
    const cache = await cacheWithHandles();
    if (!cache) return;
    const pack = samplePack({ seed: 1 });
    const stage = await cache.stagePack();
    const before = stage.append([pack.run(0, 2)]);
    const between = stage.appendBy?.(pack.run(2, 5).length, async ({ fd, position }) => {
      await new Promise((resolve) => setImmediate(resolve));
      writeSync(fd, pack.run(2, 5), 0, undefined, position);
    });
    const after = stage.append([pack.run(7, 4)]);
    await stage.finish(pack.descriptor);
    await Promise.all([
      before,
      between ?? Promise.reject(new Error('a file-backed cache must implement appendBy')),
      after,
    ]);
    expectBytes(await cache.readChunks(pack.descriptor.id, 0, 11), pack.bytes);
  });

  test.for([
    ['ENOSPC', 'CACHE_DISK_FULL'],
    ['EIO', 'CACHE_IO'],
  ] as const)(
    'fails the stage like any other failed append when the appendBy callback fails with %s',
    async ([code, expected]) => {
      const cache = await cacheWithHandles();
      if (!cache) return;
      const pack = samplePack({ seed: 1 });
      const stage = await cache.stagePack();
      const failure = Object.assign(new Error(code), { code });
      const appending = stage.appendBy?.(pack.bytes.length, () => Promise.reject(failure)) ?? Promise.resolve();
      await expectCode(appending, expected);
      await expectCode(stage.append([pack.bytes]), expected);
      await expectCode(stage.finish(pack.descriptor), expected);
      await stage.discard();
      expect(cache.usage().packs).toBe(0);
    },
  );

  test("keeps a stage's file open while an appendBy callback is writing to it", async () => {
    const cache = await cacheWithHandles();
    if (!cache) return;
    const stage = await cache.stagePack();
    let closed: Promise<void> | undefined;
    await stage.appendBy?.(4, async ({ fd, position }) => {
      closed = Promise.all([stage.discard(), cache.close()]).then(() => {});
      await new Promise((resolve) => setImmediate(resolve));
      expect(writeSync(fd, Buffer.of(1, 2, 3, 4), 0, 4, position)).toBe(4);
    });
    await closed;
  });
}
