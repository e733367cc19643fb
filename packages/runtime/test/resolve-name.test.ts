import type { LookupAddress } from 'node:dns';
import dns from 'node:dns/promises';
import { expect, onTestFinished, test, vi } from 'vitest';
import { createLookup, createVirtualClock } from '../src/index.ts';

test('uses the last known address while a DNS lookup hangs, and the new address once it completes', async () => {
  const answers: ((found: LookupAddress[]) => void)[] = [];
  const spy = vi
    .spyOn(dns, 'lookup')
    .mockImplementation(() => new Promise((resolve) => answers.push(resolve as never)));
  onTestFinished(() => spy.mockRestore());
  const clock = createVirtualClock();
  const lookup = createLookup(clock, 'glance');
  const find = (): Promise<unknown> => new Promise((resolve) => lookup('glance', {}, (_, address) => resolve(address)));
  const first = find();
  answers[0]?.([{ address: '10.0.0.1', family: 4 }]);
  expect(await first).toBe('10.0.0.1');
  const second = find();
  await clock.advance(1000);
  expect(await second).toBe('10.0.0.1');
  const third = find();
  answers[1]?.([{ address: '10.0.0.2', family: 4 }]);
  expect(await third).toBe('10.0.0.2');
  expect(answers).toHaveLength(2);
});
