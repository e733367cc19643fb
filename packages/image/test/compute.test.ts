import { digestOf } from '@quarry/content';
import * as fc from 'fast-check';
import { createVirtualClock } from '@quarry/runtime';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { describe, expect, onTestFinished, test } from 'vitest';
import { createCompute, type Compute } from '../src/threads/compute.ts';
import { noise } from './support/any-image.ts';

async function anyCompute(maxThreads: number): Promise<Compute> {
  const compute = createCompute({ maxThreads });
  onTestFinished(() => compute.close());
  await compute.warmUp();
  return compute;
}

/** Copies the data into shared memory, like a pool block that worker threads can read. */
function shared(bytes: Uint8Array): Uint8Array {
  const copy = new Uint8Array(new SharedArrayBuffer(bytes.length));
  copy.set(bytes);
  return copy;
}

const zeros = new Uint8Array(32);

describe.for([0, 1, 2])('Compute with %i worker threads', (threads) => {
  test('returns chunk digests in order for any buffer layout, with a zero digest for all-zero chunks', async () => {
    const compute = await anyCompute(threads);
    const anyLengths = fc.array(fc.integer({ min: 1, max: 3000 }), { maxLength: 12 });
    await fc.assert(
      fc.property(fc.array(fc.tuple(anyLengths, fc.boolean(), fc.boolean()), { maxLength: 4 }), async (blocks) => {
        const chunks = blocks.flatMap(([lengths, isShared, isZero], seed) => {
          const total = lengths.reduce((sum, length) => sum + length, 0);
          const bytes = isZero ? new Uint8Array(total) : noise(total, seed);
          const block = isShared ? shared(bytes) : bytes;
          let at = 0;
          return lengths.map((length) => block.subarray(at, (at += length)));
        });
        const expected = chunks.map((chunk) => (chunk.some((byte) => byte !== 0) ? digestOf(chunk) : zeros));
        expect(Buffer.from(await compute.digests(chunks)).equals(Buffer.concat(expected))).toBe(true);
      }),
      { numRuns: 30 },
    );
  });
});

describe('worker thread startup', () => {
  const mebibyte = new Uint8Array(2 ** 20);
  /** Hashes the given amount of data at the given rate, and resolves to whether a worker thread was started. */
  async function startsThreadAfter(mebibytes: number, perSecond: number): Promise<boolean> {
    const clock = createVirtualClock();
    const compute = createCompute({ maxThreads: 1, clock });
    let isStarted = false;
    const onThread = (): void => void (isStarted = true);
    process.on('worker', onThread);
    try {
      for (let i = 0; i < mebibytes; i += 1) {
        await compute.digests([mebibyte]);
        await clock.advance(1000 / perSecond);
      }
      await nextTurn(); // Node.js reports a new thread on the next tick
      return isStarted;
    } finally {
      process.off('worker', onThread);
      await compute.close();
    }
  }

  test('starts a worker thread when a lot of data is hashed quickly', async () =>
    expect(await startsThreadAfter(64, 1000)).toBe(true));
  test('does not start a worker thread for a small image', async () =>
    expect(await startsThreadAfter(31, 1000)).toBe(false));
  test('does not start a worker thread when data arrives slowly', async () =>
    expect(await startsThreadAfter(500, 12)).toBe(false));
});
