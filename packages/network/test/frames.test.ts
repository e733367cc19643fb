import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { createFrameDecoder, frames } from '../src/frames.ts';
import { pattern } from './nodes.ts';

test('decodes complete frames in order, regardless of how the stream is split', async () => {
  const lengths = fc.array(fc.oneof(fc.nat(300), fc.constantFrom(0, 127, 128, 16_383, 16_384)), { maxLength: 6 });
  await fc.assert(
    fc.property(lengths, fc.array(fc.integer({ min: 1, max: 200 }), { minLength: 1 }), (sizes, splitSizes) => {
      const sent = sizes.map((size, seed) => pattern(size, seed));
      const received: Uint8Array[] = [];
      const announced: number[] = [];
      const decode = createFrameDecoder({ onLength: (n) => announced.push(n), onFrame: (f) => received.push(f) });
      const stream = frames(...sent);
      for (let at = 0, i = 0; at < stream.length; i += 1)
        decode(stream.subarray(at, (at += splitSizes[i % splitSizes.length] ?? 1)));
      expect(announced).toEqual(sizes);
      expect(received.map((frame, i) => Buffer.compare(frame, sent[i] as Uint8Array))).toEqual(sizes.map(() => 0));
    }),
  );
});

test('rejects an unterminated length prefix', () => {
  const decode = createFrameDecoder({ onLength() {}, onFrame() {} });
  expect(() => decode(new Uint8Array(5).fill(0x80))).toThrow(expect.objectContaining({ code: 'SWARM_BAD_MESSAGE' }));
});
