import { describe, expect, test } from 'vitest';
import { createBufferAllocator } from '../src/buffer-pool.ts';
import { createVirtualClock } from '../src/virtual-clock.ts';

describe('buffer pool', () => {
  test('reuses a released buffer, whether it is released whole or as a subarray', () => {
    const pool = createBufferAllocator({ bufferBytes: 8 }).openPool();
    const [a, b] = [pool.take(), pool.take()];
    expect(a.buffer).not.toBe(b.buffer);
    pool.give(a);
    pool.give(b.subarray(3, 5));
    expect([pool.take().buffer, pool.take().buffer]).toEqual(expect.arrayContaining([a.buffer, b.buffer]));
    expect(pool.take()).toHaveLength(8);
  });

  test('ignores foreign buffers and a second release of the same buffer', () => {
    const pool = createBufferAllocator({ bufferBytes: 8 }).openPool();
    pool.give(new Uint8Array(8));
    const a = pool.take();
    pool.give(a);
    pool.give(a);
    expect(pool.take().buffer).toBe(a.buffer);
    expect(pool.take().buffer).not.toBe(a.buffer);
  });

  test('ignores a buffer taken from another pool, but reuses it once that pool releases it', () => {
    const bufferPool = createBufferAllocator({ bufferBytes: 8 });
    const [mine, other] = [bufferPool.openPool(), bufferPool.openPool()];
    const buffer = mine.take();
    other.give(buffer);
    expect(other.take().buffer).not.toBe(buffer.buffer);
    mine.give(buffer);
    expect(other.take().buffer).toBe(buffer.buffer);
  });

  test('frees idle buffers after a while, and keeps those that are still being reused', async () => {
    const clock = createVirtualClock();
    const pool = createBufferAllocator({ bufferBytes: 8, clock }).openPool();
    const buffers = [pool.take(), pool.take(), pool.take()];
    for (const buffer of buffers) pool.give(buffer);
    const kept = buffers[2]?.buffer;
    for (let second = 0; second < 40; second += 1) {
      const one = pool.take();
      expect(one.buffer).toBe(kept);
      await clock.advance(1000);
      pool.give(one);
    }
    pool.take();
    expect(buffers.map(({ buffer }) => buffer)).not.toContain(pool.take().buffer);
  });
});
