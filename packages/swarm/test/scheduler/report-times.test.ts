import { createSeededRandom } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { createReportTimes } from '../../src/scheduler/link-pace.ts';

const isFirst = (): boolean => true;
const within = (ms: number) => ({ fewMs: ms, allMs: ms });

test('a peer with several changes is due at the earliest of their times', () => {
  const times = createReportTimes<string>(createSeededRandom(1), isFirst);
  times.changed(new Set(['a', 'b']), 0, within(500));
  times.changed(new Set(['a']), 0, within(80));
  times.changed(new Set(['a']), 0, within(300));
  expect(times.nextMs).toBe(80);
  expect(times.due(79)).toEqual([]);
  expect(times.due(80)).toEqual(['a']);
  expect(times.nextMs).toBe(500);
});

test('a peer that has all reports is not due until the next change', () => {
  const times = createReportTimes<string>(createSeededRandom(1), isFirst);
  times.changed(new Set(['a']), 0, within(100));
  times.reported('a');
  expect([times.nextMs, times.isDue('a', 1000)]).toEqual([undefined, false]);
  times.changed(new Set(['a']), 0, within(600));
  expect([times.nextMs, times.isDue('a', 599), times.isDue('a', 600)]).toEqual([600, false, true]);
});

test('a due peer that is busy stays due, and needs no timer', () => {
  const times = createReportTimes<string>(createSeededRandom(1), isFirst);
  times.changed(new Set(['busy']), 0, within(100));
  expect(times.due(100)).toEqual(['busy']);
  expect([times.nextMs, times.isDue('busy', 101)]).toEqual([undefined, true]);
});

test('of rare news four hear at once, each time others, and the rest with what else there is', () => {
  const times = createReportTimes<number>(createSeededRandom(1), isFirst);
  const peers = new Set(Array.from({ length: 20 }, (_, i) => i));
  const first = new Set<number>();
  for (let nowMs = 0; nowMs < 20_000; nowMs += 1000) {
    times.changed(peers, nowMs, { fewMs: 10, allMs: 500 });
    const few = times.due(nowMs + 499);
    expect(few).toHaveLength(4);
    for (const peer of few) first.add(peer);
    expect(times.due(nowMs + 500)).toHaveLength(20);
    for (const peer of peers) times.reported(peer);
  }
  expect(first.size).toBeGreaterThan(12);
});

test('of two that heard of each other at the same moment one is due before the other, but for rare news', () => {
  const [one, other] = [true, false].map((first) => createReportTimes<string>(createSeededRandom(1), () => first));
  one?.changed(new Set(['other']), 0, within(400));
  other?.changed(new Set(['one']), 0, within(400));
  expect([one?.nextMs, other?.nextMs]).toEqual([400, 600]);
  other?.changed(new Set(['one']), 0, { fewMs: 50, allMs: 400 });
  expect(other?.nextMs).toBe(50);
});
