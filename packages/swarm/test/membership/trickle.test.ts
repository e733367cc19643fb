import { createSeededRandom } from '@quarry/runtime';
import fc from 'fast-check';
import { expect, test } from 'vitest';
import { createTrickle } from '../../src/membership/trickle.ts';
import type { Trickle } from '../../src/membership/trickle.ts';

const bounds = { minMs: 10, maxMs: 80 };
const create = (seed: number, growth?: number): Trickle =>
  createTrickle(createSeededRandom(seed), () => ({ ...bounds, ...(growth && { growth }) }), 0);
/** The times of the next words. */
function say(trickle: Trickle, words: number): number[] {
  return Array.from({ length: words }, () => {
    const { nextMs } = trickle;
    trickle.sent();
    return nextMs;
  });
}

test.each([
  { growth: undefined, lengths: [10, 20, 40, 80, 80, 80], ends: [10, 30, 70, 150, 230, 310] },
  { growth: 4, lengths: [10, 40, 80, 80], ends: [10, 50, 130, 210] },
])(
  'without news each interval is $growth times the last one (default 2), and the message is sent in its second half',
  ({ growth, lengths, ends }) => {
    const words = say(create(1, growth), lengths.length);
    for (const [i, word] of words.entries()) {
      expect(word).toBeGreaterThan((ends[i] ?? 0) - (lengths[i] ?? 0) / 2);
      expect(word).toBeLessThanOrEqual(ends[i] ?? 0);
    }
  },
);

test('each new node receives an announcement within 1.5 of the shortest intervals, however many join', () => {
  fc.assert(
    fc.property(fc.nat(), fc.array(fc.nat(60), { minLength: 1, maxLength: 40 }), (seed, pauses) => {
      const trickle = create(seed);
      let nowMs = 0;
      const unheard: number[] = [];
      const speakUntil = (endMs: number): void => {
        while (trickle.nextMs <= endMs) {
          for (const cameMs of unheard.splice(0)) expect(trickle.nextMs - cameMs).toBeLessThanOrEqual(15);
          trickle.sent();
        }
      };
      for (const pause of pauses) {
        nowMs += pause;
        speakUntil(nowMs);
        trickle.news(nowMs);
        unheard.push(nowMs);
      }
      speakUntil(nowMs + 15);
      expect(unheard).toEqual([]);
    }),
  );
});

test('an announcement is valid until the third next one, and for at most four of the longest intervals', () => {
  fc.assert(
    fc.property(fc.nat(), fc.nat(8), fc.constantFrom(2, 4), (seed, before, growth) => {
      const trickle = create(seed, growth);
      const saidMs = say(trickle, before).at(-1) ?? 0;
      const { validUntilMs } = trickle;
      const third = say(trickle, 3).at(-1) ?? 0;
      expect(validUntilMs).toBeGreaterThanOrEqual(third);
      expect(validUntilMs - saidMs).toBeLessThanOrEqual(4 * bounds.maxMs);
    }),
  );
});
