import { randomBytes } from 'node:crypto';
import { mkdtemp, open, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import * as fc from 'fast-check';
import { expect, onTestFinished, test } from 'vitest';
import { digestOf, digestRangesSync, isZero, UNREADABLE_DIGEST } from '../src/index.ts';

test('digests ranges at any offset of a file, and tells zeros from data beyond its end', async () => {
  const directory = await mkdtemp(join(tmpdir(), 'quarry-ranges-'));
  onTestFinished(() => rm(directory, { recursive: true }));
  const bytes = randomBytes(2_500_123).fill(0, 300_000, 900_000);
  await writeFile(join(directory, 'file'), bytes);
  await using file = await open(join(directory, 'file'));
  const expectedOf = (part: Uint8Array, length: number): Uint8Array => {
    if (part.length < length) return UNREADABLE_DIGEST;
    return isZero(part) ? new Uint8Array(32) : digestOf(part);
  };
  const run = fc.tuple(fc.nat(bytes.length + 5000), fc.array(fc.integer({ min: 1, max: 262_144 }), { maxLength: 12 }));
  const property = fc.property(fc.array(run, { maxLength: 3 }), (runs) => {
    const ranges = runs.flatMap(([start, lengths]) => {
      let end = start;
      return lengths.map((length) => ({ fd: file.fd, position: (end += length) - length, length }));
    });
    const expected = ranges.map(({ position, length }) =>
      expectedOf(bytes.subarray(position, position + length), length),
    );
    expect(Buffer.from(digestRangesSync(ranges))).toEqual(Buffer.concat(expected));
  });
  await fc.assert(property, { numRuns: 40 });
});
