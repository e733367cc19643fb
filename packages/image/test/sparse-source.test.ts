import { imageRef, publicScope } from '@quarry/content';
import type { Origin, ZeroRun } from '@quarry/content';
import { createMemoryOrigin } from '@quarry/content/memory';
import { expect, test } from 'vitest';
import { openSparse, ingestImage } from '../src/index.ts';
import { planSparse } from '../src/ingest/open-sparse.ts';
import { noise } from './support/any-image.ts';
import { streamOf } from './support/streams.ts';
import { anyRef, createTestNode } from './support/test-node.ts';

const MIB = 2 ** 20;

test('reads only a small part of a 1 TiB disk that is almost entirely a hole', () => {
  const tib = 2 ** 40;
  const { ranges, skipped } = planSparse(tib, [{ offset: MIB, length: tib - 2 * MIB }]);
  expect(ranges.reduce((sum, { length }) => sum + length, 0)).toBeLessThan(20 * MIB);
  expect(ranges.at(-1)).toMatchObject({ offset: expect.any(Number) as number });
  const read = ranges.reduce((sum, { length }) => sum + length, 0);
  expect(read + skipped.reduce((sum, { length }) => sum + length, 0)).toBe(tib);
});

test.each([
  ['content-defined', 1234],
  ['fixed-size', 0],
])(
  'produces the same manifest with %s chunking whether holes are read or skipped',
  async (_, oddBytes) => {
    const holes: ZeroRun[] = [];
    const parts: Uint8Array[] = [];
    let at = 0;
    for (const [i, holeMib] of [18, 3, 24].entries()) {
      const data = noise(300_000 + 512 * i - (300_000 % 512) + oddBytes, i);
      holes.push({ offset: at + data.length, length: holeMib * MIB });
      parts.push(data, new Uint8Array(holeMib * MIB));
      at += data.length + holeMib * MIB;
    }
    const image = Buffer.concat([...parts, noise(512 + oddBytes, 9)]);
    const memory = createMemoryOrigin({ hasHashes: false, bufferBytes: MIB });
    memory.put(anyRef, image);
    let readBytes = 0;
    const origin: Origin = {
      ...memory,
      holesOf: async () => holes,
      async *open(described, options) {
        for await (const buffer of memory.open(described, options)) {
          readBytes += buffer.length;
          yield buffer;
        }
      },
    };
    const described = await origin.describe(imageRef(anyRef));
    const hash = 'sha256' as const;
    const source = { ref: anyRef, dedupScope: publicScope, bytes: streamOf(image), imageBytes: image.length, hash };
    const sparse = await ingestImage(createTestNode(), { ...source, ...(await openSparse(origin, described, {})) });
    const whole = await ingestImage(createTestNode(), source);
    expect(sparse.manifest).toEqual(whole.manifest);
    expect(sparse.report.zeroBytes).toBe(whole.report.zeroBytes);
    expect(readBytes).toBeLessThan(image.length - 9 * MIB);
  },
  60_000,
);
