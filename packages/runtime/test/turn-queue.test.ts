import { expect, test } from 'vitest';
import { createSeededRandom } from '../src/random.ts';
import { TurnQueue } from '../src/turn-queue.ts';
import type { TurnOptions } from '../src/turn-queue.ts';

test('drains the turn queue in one iteration for any mix of owners and urgent callers', () => {
  const random = createSeededRandom(65);
  const below = (bound: number): number => (random.bytes(1)[0] ?? 0) % bound;
  const queue = new TurnQueue<TurnOptions>();
  for (let round = 0; round < 2000; round += 1) {
    const callers = Array.from({ length: below(12) }, () => ({
      isUrgent: below(4) > 0,
      owner: ['a', 'a', 'a', 'b', undefined][below(5)],
    }));
    for (const caller of callers) queue.add(caller);
    const waiting = callers.filter((caller) => below(8) > 0 || !queue.delete(caller));
    expect(queue.size).toBe(waiting.length);
    let served = 0;
    for (const caller of queue) {
      queue.noteTurn(caller, below(100));
      served += Number(queue.delete(caller));
    }
    expect([served, queue.size]).toEqual([waiting.length, 0]);
  }
});
