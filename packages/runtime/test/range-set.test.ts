import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { RangeSet } from '../src/linux/range-set.ts';

test('splits each added range into the offsets that are new and those that were added before', async () => {
  const range = fc.tuple(fc.nat(60), fc.integer({ min: 1, max: 20 }));
  const property = fc.property(fc.array(range), (ranges) => {
    const set = new RangeSet();
    const seen = new Set<number>();
    const offsetsIn = (from: number, to: number): number[] => Array.from({ length: to - from }, (_, i) => from + i);
    for (const [start, length] of ranges) {
      const offsets = offsetsIn(start, start + length);
      const parts = set.add(start, start + length);
      expect(parts.flatMap(({ from, to, isNew }) => offsetsIn(from, to).map((at) => [at, isNew]))).toEqual(
        offsets.map((at) => [at, !seen.has(at)]),
      );
      for (const at of offsets) seen.add(at);
    }
  });
  await fc.assert(property);
});
