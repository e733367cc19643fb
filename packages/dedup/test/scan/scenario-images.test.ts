import { parseBytes } from '@quarry/runtime';
import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { scenarioImagesOf } from '../../src/scan/scenario-images.ts';

/** Sizes from 0 to 1 TiB, spread over all magnitudes. */
const bytes = fc.tuple(fc.nat(1024), fc.nat(30)).map(([amount, bits]) => amount * 2 ** bits);
const count = fc.integer({ min: 1, max: 5000 });
const measurements = fc.record({
  baseImages: count,
  baseImageBytes: bytes,
  snapshots: count,
  deltaBytes: bytes,
  sharedBytes: bytes.filter((shared) => shared > 0),
  fileBytes: bytes.filter((file) => file >= 2 ** 20),
});

test('a scenario reproduces the delta and the file size, and its snapshots share no more than the base image contains', async () => {
  await fc.assert(
    fc.property(measurements, (measured) => {
      const [base, snapshot] = scenarioImagesOf(measured);
      const baseBytes = parseBytes(base?.size ?? '') ?? Number.NaN;
      const sizeBytes = parseBytes(snapshot?.size ?? '') ?? Number.NaN;
      expect(snapshot?.common).toMatch(/^\d+(\.\d+)?%$/);
      const common = Number.parseFloat(snapshot?.common ?? '') / 100;
      expect(Math.abs(sizeBytes * (1 - common) - measured.deltaBytes)).toBeLessThanOrEqual(0.01 * measured.deltaBytes);
      const fileBytes = parseBytes(snapshot?.fileSize ?? snapshot?.size ?? '') ?? Number.NaN;
      expect(Math.abs(fileBytes / measured.fileBytes - 1)).toBeLessThanOrEqual(0.051);
      expect(sizeBytes * common).toBeLessThanOrEqual(baseBytes);
      expect(baseBytes).toBeGreaterThanOrEqual(measured.baseImageBytes / measured.baseImages);
      expect([base?.count, snapshot?.count]).toEqual([measured.baseImages, measured.snapshots]);
    }),
    { numRuns: 1000 },
  );
});

test('a scenario has no base image if the snapshots share nothing', () => {
  const measured = {
    baseImages: 0,
    baseImageBytes: 0,
    snapshots: 2,
    deltaBytes: 2 ** 30,
    sharedBytes: 0,
    fileBytes: 2 ** 30,
  };
  expect(scenarioImagesOf(measured)).toEqual([{ name: 'snapshot', count: 2, size: '1024MiB', state: 'shelved' }]);
});
