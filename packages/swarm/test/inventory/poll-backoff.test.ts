import { expect, test } from 'vitest';
import { createPollBackoff } from '../../src/inventory/have-survey.ts';

test('peers are asked again for missing pieces, less and less often, and from the beginning if others are missing later', () => {
  const backoff = createPollBackoff({ firstMs: 5 });
  const dueAt = (from: number, to: number): number[] => {
    const due: number[] = [];
    for (let now = from; now < to; now += 1) if (backoff.isDue(true, now)) due.push(now);
    return due;
  };
  expect(dueAt(0, 300)).toEqual([5, 15, 35, 75, 135, 195, 255]);
  expect(backoff.isDue(false, 300)).toBe(false);
  expect(dueAt(301, 330)).toEqual([306, 316]);
});
