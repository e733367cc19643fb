import { existsSync } from 'node:fs';
import { mkdir, mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createVirtualClock } from '@quarry/runtime';
import * as fc from 'fast-check';
import { expect, onTestFinished, test } from 'vitest';
import { describeIf } from '../../../../test/setup/describe-with.ts';
import { createPressureLog, createThreadTimeReader, pressureBetween } from '../../src/history/pressure.ts';
import type { PressureSample, ThreadTime } from '../../src/history/pressure.ts';

const idle: ThreadTime = { role: 'transfer', runMs: 0, queuedMs: 0, sleeps: 0 };
const sampleOf = (...threads: Partial<ThreadTime>[]): PressureSample => ({
  threads: new Map(threads.map((thread, id) => [String(id), { ...idle, ...thread }])),
  budgetMs: 0,
});
const inOneSecond = (...threads: Partial<ThreadTime>[]) =>
  pressureBetween(sampleOf(...threads.map(() => idle)), sampleOf(...threads), 0, 1000);
const between = (min: number, max: number) => fc.integer({ min, max });

test('an always-runnable thread counts as CPU-starved, however little CPU time it receives', async () => {
  await fc.assert(
    fc.property(between(2, 1000), fc.constantFrom('main', 'transfer'), (runMs, role) => {
      expect(inOneSecond({}, { role, runMs, queuedMs: 1000 - runMs }).streamCpu).toBe(1);
    }),
  );
});

test('a thread with little work per wakeup is not CPU-starved, however long it waits for a CPU', async () => {
  await fc.assert(
    fc.property(between(1, 500), between(1, 20), (runMs, turnsPerMs) => {
      expect(inOneSecond({ runMs, queuedMs: 1000 - runMs, sleeps: runMs * turnsPerMs }).anyCpu).toBe(0);
    }),
  );
});

test('a backlogged thread that waits for a CPU half of the time delays streams only if it is a transfer thread', () => {
  const times = { runMs: 50, queuedMs: 500, sleeps: 15 };
  expect(inOneSecond(times).streamCpu).toBe(1);
  expect(inOneSecond({ ...times, role: 'main' })).toMatchObject({ streamCpu: 0, anyCpu: 1 });
});

test('one saturated thread is a bottleneck, but several half-idle threads are not', () => {
  expect(inOneSecond({ runMs: 950, sleeps: 300 }, {}).streamCpu).toBe(1);
  expect(inOneSecond({ runMs: 500 }, { runMs: 500 }, { runMs: 500 }).anyCpu).toBe(0);
  expect(inOneSecond({}, { runMs: 950, role: 'worker' })).toMatchObject({ streamCpu: 0, anyCpu: 1 });
});

test('the pressure log retains a bounded number of periods with pressure, including the current one', async () => {
  const clock = createVirtualClock();
  let runMs = 0;
  const log = createPressureLog(clock, () => sampleOf({ runMs }));
  for (let second = 0; second < 5000; second += 1) {
    log.sample();
    if (second === 10) expect(log.since(0)).toEqual([]);
    await clock.advance(1000);
    if (second >= 10) runMs += 1000;
  }
  expect(log.since(0)).toHaveLength(4096);
  expect(log.since(clock.now() - 1)).toMatchObject([{ toMs: clock.now(), streamCpu: 1 }]);
});

test('identifies threads by name, even if the name is set after the thread starts', async () => {
  const directory = await mkdtemp(join(tmpdir(), 'quarry-threads-'));
  onTestFinished(() => rm(directory, { recursive: true }));
  const write = async (id: string, name: string): Promise<void> => {
    await mkdir(join(directory, id), { recursive: true });
    const status = 'Name:\tx\nvoluntary_ctxt_switches:\t7\nnonvoluntary_ctxt_switches:\t3\n';
    for (const [file, text] of Object.entries({ comm: `${name}\n`, schedstat: '2000000 5000000 10\n', status }))
      await writeFile(join(directory, id, file), text);
  };
  const [main, read] = [String(process.pid), createThreadTimeReader(directory)];
  await Promise.all([write(main, 'node'), write('a', 'node'), write('b', 'compute-worker'), write('c', 'V8Worker')]);
  expect([...read().keys()].toSorted()).toEqual([main, 'b']);
  await write('a', 'transfer-2');
  expect(read().get('a')).toEqual({ role: 'transfer', runMs: 2, queuedMs: 5, sleeps: 7 });
  expect(read().get('b')?.role).toBe('worker');
});

describeIf(existsSync('/proc/self/schedstat') ? [] : ['scheduler statistics in /proc'], 'on Linux', () => {
  test("reads the main thread's scheduler statistics", () => {
    const main = createThreadTimeReader()().get(String(process.pid));
    expect(main?.runMs).toBeGreaterThan(0);
    expect(main?.sleeps).toBeGreaterThan(0);
  });
});

test("falls back to the current thread's run time without /proc", () => {
  expect([...createThreadTimeReader('/no/such/directory')().values()].map(({ runMs }) => runMs > 0)).toEqual([true]);
});
