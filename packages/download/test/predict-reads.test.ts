import type { ImageRange } from '@quarry/image';
import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { propertyRuns } from '../../../test/setup/property-runs.ts';
import { predictReads, type Run } from '../src/file/predict-reads.ts';

const KIB = 1024;
const MIB = 1024 * KIB;

/** Returns the readahead range that each read triggers. */
function aheadOf(reads: readonly (ImageRange & { readonly isMiss?: boolean })[]): (ImageRange | undefined)[] {
  let runs: readonly Run[] = [];
  return reads.map((read) => {
    const predicted = predictReads(runs, { isMiss: true, ...read });
    runs = predicted.runs;
    return predicted.ahead;
  });
}

const scan = (from: number, readBytes: number, count: number): ImageRange[] =>
  Array.from({ length: count }, (_, i) => ({ from: from + i * readBytes, to: from + (i + 1) * readBytes }));

test('reads ahead of a sequential scan without requesting any byte twice, even when interleaved with another scan', async () => {
  await fc.assert(
    fc.property(fc.integer({ min: 64 * KIB, max: 2 * MIB }), fc.nat(2 ** 30), (readBytes, start) => {
      const reads = scan(start, readBytes, Math.ceil((100 * MIB) / readBytes));
      const other = scan(2 ** 40, readBytes, reads.length);
      const ahead = aheadOf(reads.flatMap((read, i) => [read, other[i] as ImageRange])).filter((_, i) => i % 2 === 0);
      let aheadTo = 0;
      for (const [i, read] of reads.entries()) {
        if (read.from - start > 4 * MIB) expect(aheadTo).toBeGreaterThanOrEqual(read.to);
        expect(ahead[i]?.from ?? Infinity).toBeGreaterThanOrEqual(aheadTo);
        aheadTo = ahead[i]?.to ?? aheadTo;
        expect(aheadTo - read.to).toBeLessThanOrEqual(32 * MIB);
      }
      expect(ahead.filter((range) => range !== undefined).length).toBeLessThan(25);
    }),
    { numRuns: propertyRuns(20) },
  );
});

test('readahead for a short sequential run wastes at most a third of the fetched bytes', async () => {
  await fc.assert(
    fc.property(fc.integer({ min: 1, max: 31 }), (count) => {
      const endOfAhead = Math.max(...aheadOf(scan(0, 64 * KIB, count)).map((range) => range?.to ?? 0));
      expect(endOfAhead).toBeLessThanOrEqual(1.5 * count * 64 * KIB);
    }),
  );
});

test('does not read ahead for scattered reads or cache hits', () => {
  const scattered = Array.from({ length: 50 }, (_, i) => ({ from: i * 10 * MIB, to: i * 10 * MIB + MIB / 4 }));
  const hits = scan(0, MIB, 50).map((read) => ({ ...read, isMiss: false }));
  for (const reads of [scattered, hits]) expect(aheadOf(reads).filter((range) => range !== undefined)).toEqual([]);
});
