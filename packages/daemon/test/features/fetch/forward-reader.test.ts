import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { ForwardReader } from '../../../src/features/fetch/forward-reader.ts';

const IMAGE = Uint8Array.from({ length: 40 }, (_, at) => at + 1);

/** Creates a fake download that zeroes a block as soon as any part of it is recycled. */
function downloadOf(blockBytes: number) {
  async function* read(): AsyncGenerator<Uint8Array> {
    for (let at = 0; at < IMAGE.length; at += blockBytes) yield IMAGE.slice(at, at + blockBytes);
  }
  return { bytes: read(), recycle: ({ buffer }: Uint8Array) => void new Uint8Array(buffer).fill(0) };
}

test('returns the correct bytes for each range, and reopens the download only to seek backward', async () => {
  const ranges = fc.array(fc.record({ offset: fc.nat(29), length: fc.integer({ min: 1, max: 11 }) }));
  const check = fc.property(fc.integer({ min: 1, max: 9 }), ranges, async (blockBytes, wanted) => {
    let reopened = 0;
    const reader = new ForwardReader(downloadOf(blockBytes), async () => {
      reopened += 1;
      return downloadOf(blockBytes);
    });
    let end = 0;
    for (const { offset, length } of wanted) {
      const before = reopened;
      const { bytes, recycle } = await reader.open({ offset, length });
      const received: number[] = [];
      for await (const part of bytes) {
        received.push(...part);
        recycle?.(part);
      }
      expect(received).toEqual([...IMAGE.subarray(offset, offset + length)]);
      expect(reopened - before).toBe(offset < end ? 1 : 0);
      end = offset + length;
    }
  });
  await fc.assert(check);
});
