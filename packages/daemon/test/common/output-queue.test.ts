import { createVirtualClock } from '@quarry/runtime';
import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { createOutputQueue, MAX_QUEUED_LENGTH } from '../../src/common/output-queue.ts';

const MAX_LINE = MAX_QUEUED_LENGTH / 4;
const step = fc.record({ length: fc.nat(MAX_LINE), readBytes: fc.oneof(fc.constant(0), fc.nat(MAX_LINE)) });

test('the output queue delivers each line intact and in order or reports it as dropped, at any reader speed', async () => {
  const property = fc.property(fc.array(step, { minLength: 20, maxLength: 30 }), async (steps) => {
    const clock = createVirtualClock();
    const parts: Buffer[] = [];
    let capacityBytes = 0;
    let reported = 0;
    const write = (bytes: Buffer): number => {
      if (capacityBytes === 0) throw Object.assign(new Error('full'), { code: 'EAGAIN' });
      const part = bytes.subarray(0, capacityBytes);
      parts.push(part);
      capacityBytes -= part.length;
      return part.length;
    };
    const queue = createOutputQueue({ clock, write, onResumed: (lines) => (reported += lines) });
    const sent = steps.map(({ length, readBytes }, i) => {
      const line = `${i} ä`.padEnd(length, 'x');
      capacityBytes += readBytes;
      queue.add(`${line}\n`);
      return line;
    });
    // The queue is bounded, so this capacity is enough to flush it completely.
    capacityBytes = MAX_QUEUED_LENGTH + 2 * MAX_LINE;
    await clock.advance(1000);
    const lines = Buffer.concat(parts).toString().trimEnd().split('\n');
    const numbers = lines.map((line) => sent.indexOf(line));
    expect(numbers).toEqual([...sent.keys()].filter((i) => numbers.includes(i)));
    expect(numbers.at(-1)).toBe(sent.length - 1);
    expect(reported).toBe(sent.length - lines.length);
    expect(queue.droppedLines()).toBe(reported);
    expect(clock.pending).toBe(0);
  });
  await fc.assert(property, { numRuns: 15 });
});
