import fc from 'fast-check';
import { expect, test } from 'vitest';
import { estimateStorm } from '../../src/scan/estimate-storm.ts';

/** Images as sets of chunks. The number of a chunk is also its length. */
const stores = fc.array(fc.uniqueArray(fc.integer({ min: 1, max: 12 }), { maxLength: 8 }), {
  minLength: 1,
  maxLength: 7,
});
type Images = readonly (readonly number[])[];

const sum = (values: readonly number[]): number => values.reduce((a, b) => a + b, 0);
const unionBytes = (images: Images): number => sum([...new Set(images.flat())]);

function scanned(images: Images) {
  const chunks = images.flat();
  return {
    images: { found: images.length, chosen: images.length, read: images.length },
    readBytes: sum(chunks) + images.length, // each image also has one zero byte
    zeroBytes: images.length,
    uniqueBytes: unionBytes(images),
    ownBytes: sum(chunks.filter((chunk) => chunks.indexOf(chunk) === chunks.lastIndexOf(chunk))),
  };
}

function subsets<T>(items: readonly T[], size: number): T[][] {
  if (size === 0) return [[]];
  return items.flatMap((item, i) => subsets(items.slice(i + 1), size - 1).map((rest) => [item, ...rest]));
}

test('the estimate is an upper bound on the average bytes that a storm reads from the Glance store', () => {
  fc.assert(
    fc.property(stores, fc.nat(), (images, pick) => {
      const unshelves = 1 + (pick % images.length);
      const plan = { unshelves, hosts: 1, linkBytesPerSecond: 1, originBytesPerSecond: 1 };
      const { cold, today } = estimateStorm(scanned(images), plan);
      const choices = subsets(images, unshelves).map(unionBytes);
      expect(cold.storeBytes).toBeGreaterThanOrEqual(sum(choices) / choices.length - 1e-6);
      expect(cold.storeBytes).toBeLessThan(today.storeBytes);
      if (unshelves === images.length) expect(cold.storeBytes).toBeCloseTo(unionBytes(images), 6);
    }),
  );
});

test('the bottleneck link determines the estimated duration', () => {
  const images = [
    [10, 1],
    [10, 2],
    [10, 3],
    [10, 4],
  ];
  const plan = { unshelves: 4, hosts: 2, linkBytesPerSecond: 1, originBytesPerSecond: 10 };
  expect(estimateStorm(scanned(images), plan)).toMatchObject({
    today: { storeBytes: 54, seconds: 27 },
    cold: { storeBytes: 20, seconds: 15 },
    baseCached: { storeBytes: 10, seconds: 5 },
  });
});
