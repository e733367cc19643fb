import { createHash } from 'node:crypto';
import { publicScope, type ImageHash } from '@quarry/content';
import { createBufferAllocator } from '@quarry/runtime';
import { describe, expect, onTestFinished, test } from 'vitest';
import { ingestImage } from '../src/index.ts';
import { createImageHasher } from '../src/threads/image-hasher.ts';
import { diskImage, noise } from './support/any-image.ts';
import { anyRef, createTestNode } from './support/test-node.ts';

const MIB = 1024 * 1024;

describe('ImageHasher', () => {
  test.for(['sha512', 'sha384', 'sha256', 'blake2b512'] as const)(
    'computes the %s hash of all data in order, including runs of zeros',
    async (algorithm) => {
      const hasher = createImageHasher(algorithm);
      const [a, b] = [noise(3_000_000, 1), noise(10, 2)];
      const overwritten = Buffer.from(a);
      await hasher.update(overwritten);
      overwritten.fill(0); // the hasher has already copied the data
      await hasher.updateZeros(70_000_000);
      await hasher.update(b);
      await hasher.updateZeros(0);
      const expected = createHash(algorithm).update(a).update(Buffer.alloc(70_000_000)).update(b).digest('hex');
      expect(await hasher.finish()).toEqual({ algorithm, value: expected });
      await hasher.discard();
    },
  );

  test.for([0, 1, 8 * MIB, 8 * MIB + 1])(
    'computes the correct hash of %d bytes, whether on the calling thread or a worker',
    async (length) => {
      const bytes = noise(length, 3);
      const hasher = createImageHasher('sha256');
      await hasher.update(bytes);
      expect(await hasher.finish()).toEqual({
        algorithm: 'sha256',
        value: createHash('sha256').update(bytes).digest('hex'),
      });
      await hasher.discard();
    },
  );

  test('computes the correct hash during an ingest whose source immediately reuses returned shared buffers', async () => {
    const image = diskImage(40 * 16, 5);
    const pool = createBufferAllocator({ bufferBytes: MIB, isShared: true }).openPool();
    async function* read(): AsyncGenerator<Uint8Array> {
      for (let at = 0; at < image.length; at += MIB) {
        const block = pool.take();
        block.set(image.subarray(at, at + MIB));
        yield block;
      }
    }
    const source = { ref: anyRef, dedupScope: publicScope, bytes: read(), pool, imageBytes: image.length };
    const { record } = await ingestImage(createTestNode(), { ...source, hash: 'sha512' });
    expect(record.hash?.value).toBe(createHash('sha512').update(image).digest('hex'));
  });

  test('rejects instead of hanging when the thread fails or the hasher is discarded', async () => {
    const failing = createImageHasher('no such hash' as ImageHash['algorithm']);
    await expect(failing.finish()).rejects.toThrow();
    const ended = createImageHasher('sha512');
    await ended.updateZeros(9 * MIB);
    await ended.discard();
    await expect(ended.finish()).rejects.toThrow('stopped');
  });

  test('hashes many large images with at most two threads, without being blocked by stalled images', async () => {
    let started = 0;
    const count = (): void => void (started += 1);
    process.on('worker', count);
    onTestFinished(() => void process.off('worker', count));
    const open = () => createImageHasher('sha512', 20 * 1024 * MIB);
    const stalled = Array.from({ length: 20 }, open);
    const bytes = noise(MIB + 100, 4);
    for (const hasher of stalled) await hasher.update(bytes);
    const hashing = Array.from({ length: 20 }, async (_, i) => {
      const hasher = open();
      await hasher.update(bytes.subarray(i));
      expect((await hasher.finish()).value).toBe(createHash('sha512').update(bytes.subarray(i)).digest('hex'));
    });
    await Promise.all(hashing);
    await Promise.all(stalled.map((hasher) => hasher.discard()));
    expect(started).toBeGreaterThan(0);
    expect(started).toBeLessThanOrEqual(2);
  });
});
