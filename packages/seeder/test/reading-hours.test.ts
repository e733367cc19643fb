import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import { mayReadAt, minutesToNextEdge, parseHourSpan } from '../src/reading-hours.ts';

describe('reading hours', () => {
  test('treats a time window that crosses midnight as a single span', () => {
    const night = [parseHourSpan('22:00-06:00') ?? { from: 0, to: 0 }];
    expect([21 * 60 + 59, 22 * 60, 0, 359, 360].map((minute) => mayReadAt(night, minute))).toEqual([
      false,
      true,
      true,
      true,
      false,
    ]);
    expect(minutesToNextEdge(night, 21 * 60)).toBe(60);
  });

  test('keeps the result of mayReadAt constant until the next window boundary', async () => {
    const minute = fc.integer({ min: 0, max: 1439 });
    await fc.assert(
      fc.property(
        fc.array(fc.record({ from: minute, to: minute }), { minLength: 1, maxLength: 3 }),
        minute,
        (spans, now) => {
          const ahead = minutesToNextEdge(spans, now);
          for (let i = 1; i < ahead; i += 1) expect(mayReadAt(spans, (now + i) % 1440)).toBe(mayReadAt(spans, now));
        },
      ),
      { numRuns: 30 },
    );
  });

  test.each(['22-6', '25:00-06:00', '10:60-11:00', '24:00-06:00', '08:00-24:30', ''])(
    'rejects %j as a time window',
    (text) => {
      expect(parseHourSpan(text)).toBeUndefined();
    },
  );
});
