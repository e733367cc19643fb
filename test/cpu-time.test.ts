// The arithmetic of `npm run bench -- cpu`.
import { expect, test } from 'vitest';
import { costOf, select, subtract } from '../benchmarks/cpu/cpu-time.ts';
import type { CpuTime, ThreadTime } from '../benchmarks/cpu/cpu-time.ts';
import { reportOf } from '../benchmarks/cpu/report.ts';
import type { Round } from '../benchmarks/cpu/report.ts';

function thread(id: number, label: string, seconds: number): ThreadTime {
  const [process = '', name = ''] = label.split(' ');
  return { id, process, name, seconds };
}

test('a difference counts a new thread in full, and an ended thread only for its process', () => {
  const before = { processes: { node: 5 }, threads: [thread(1, 'node main', 2), thread(2, 'node worker', 3)] };
  const after = { processes: { node: 12 }, threads: [thread(1, 'node main', 3), thread(3, 'node worker', 4)] };
  expect(subtract(after, before)).toEqual({
    processes: { node: 7 },
    threads: [thread(1, 'node main', 1), thread(3, 'node worker', 4)],
  });
});

test('the cost of a host is the median per GB, whichever thread of a pool was busy', () => {
  const timeOf = (one: number, other: number): CpuTime => ({
    processes: { node: 1 + one + other, placer: 2, seeder: 50 },
    threads: [
      thread(1, 'node main', 1),
      thread(2, 'node worker', one),
      thread(3, 'node worker', other),
      thread(4, 'placer main', 2),
      thread(5, 'seeder main', 50),
    ],
  });
  const times = [timeOf(3, 0), timeOf(1, 4), timeOf(20, 2)];
  const samples = times.map((time) => ({ time: select(time, ['node', 'placer']), bytes: 0.5e9 }));
  expect(costOf(samples, 'node')).toEqual({
    all: 16,
    main: 2,
    busiest: 8,
    threads: { 'node main': [2], 'node worker': [8, 2], 'placer main': [4] },
  });
});

test('a comparison divides this build by the other one', () => {
  const roundOf = (seconds: number): Round => {
    const sampleOf = (daemon: string) => ({
      time: { processes: { [daemon]: 10 }, threads: [thread(1, `${daemon} main`, seconds)] },
      bytes: 1e9,
    });
    const host = sampleOf('node');
    const unshelves = { contiguous: host, scattered: host, firstPass: host, secondPass: host };
    return { shelve: host, sign: sampleOf('seeder'), ...unshelves, send: sampleOf('peer'), download: host };
  };
  const { text } = reportOf([roundOf(2)], [roundOf(8)]);
  expect(text).toMatch(
    /This build ÷ the other build.*\na shelve.* 1\.00 +0\.25 +0\.25\nsigning.* 1\.00 +0\.25 +0\.25\n/,
  );
});
