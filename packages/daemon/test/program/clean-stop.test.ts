import { createVirtualClock } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { exitCodeFor } from '../../src/cli/exit-codes.ts';
import { createCleanStop } from '../../src/program/clean-stop.ts';

function create() {
  const clock = createVirtualClock();
  let ends = 0;
  return { clock, ends: () => ends, ...createCleanStop(clock, () => (ends += 1)) };
}

test('an extended shutdown timeout starts only when the command is told to stop', async () => {
  const { clock, ends, allow, stop, signal } = create();
  allow(10_000);
  await clock.advance(3_600_000);
  expect([ends(), signal.aborted]).toEqual([0, false]);
  stop('SIGINT');
  expect(signal.aborted).toBe(true);
  await clock.advance(11_000);
  expect(ends()).toBe(0);
  await clock.advance(1_000);
  expect(ends()).toBe(1);
});

test('the shutdown timeout can be extended after the shutdown has started', async () => {
  const { clock, ends, allow, stop } = create();
  stop('SIGTERM');
  await clock.advance(1_000);
  allow(60_000);
  await clock.advance(61_000);
  expect(ends()).toBe(0);
  await clock.advance(1_000);
  expect(ends()).toBe(1);
});

test('the first signal results in exit code 130, and a second signal ends the process immediately', () => {
  const { ends, stop, signal } = create();
  stop('SIGINT');
  stop('SIGINT');
  expect(ends()).toBe(1);
  expect(exitCodeFor(signal.reason)).toBe(130);
});
