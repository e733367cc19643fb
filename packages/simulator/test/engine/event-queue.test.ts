import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { EventQueue } from '../../src/engine/event-queue.ts';

test('runs events by time, then in scheduling order, and none after the time limit', async () => {
  await fc.assert(
    fc.property(fc.array(fc.nat(20), { maxLength: 60, size: 'max' }), fc.nat(20), (times, limitMs) => {
      const queue = new EventQueue();
      const ran: number[][] = [];
      for (const [order, atMs] of times.entries()) queue.at(atMs, () => ran.push([queue.nowMs, order]));
      while (queue.runNext(limitMs));
      const due = times.flatMap((atMs, order) => (atMs <= limitMs ? [[atMs, order] as const] : []));
      expect(ran).toEqual(due.toSorted(([a], [b]) => a - b));
    }),
  );
});

test('runs an event scheduled in the past at the current time, after events that are already due', () => {
  const queue = new EventQueue();
  const ran: string[] = [];
  queue.at(5, () => queue.at(1, () => ran.push(`late at ${queue.nowMs}`)));
  queue.at(5, () => ran.push('due'));
  while (queue.runNext(Infinity));
  expect(ran).toEqual(['due', 'late at 5']);
});

test.each([Infinity, Number.NaN])('rejects an event scheduled at time %d', (atMs) => {
  expect(() => new EventQueue().at(atMs, () => {})).toThrow(TypeError);
});
