import { Readable } from 'node:stream';
import { text } from 'node:stream/consumers';
import { expect, test } from 'vitest';
import { withShortStrings } from '../src/index.ts';

function shortened(json: string, partBytes: number): Promise<string> {
  const bytes = Buffer.from(json);
  const starts = Array.from({ length: Math.ceil(bytes.length / partBytes) }, (_, i) => i * partBytes);
  return text(withShortStrings(Readable.from(starts.map((at) => bytes.subarray(at, at + partBytes)))));
}

test.for(['x', '"', '\\', '\u0001', 'ä', '😀', '\\u', '"}'])(
  'truncates long strings of %j at any offset and keeps the JSON valid',
  async (unit) => {
    for (let shift = 0; shift < 7; shift++) {
      const long = 'a'.repeat(shift) + unit.repeat(3000);
      const short = { name: unit.repeat(255), size: 7, tags: ['', unit] };
      const json = await shortened(JSON.stringify({ long, ...short, [long]: 1 }), 97 + shift);
      const { long: truncated, ...rest } = JSON.parse(json) as { long: string };
      expect(rest).toMatchObject(short);
      expect(long.startsWith(truncated.slice(0, -1))).toBe(true);
      expect(Buffer.byteLength(JSON.stringify(truncated))).toBeLessThan(2060);
    }
  },
);
