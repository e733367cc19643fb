import dns from 'node:dns';
import { syncBuiltinESMExports } from 'node:module';
import { createVirtualClock } from '@quarry/runtime';
import { expect, onTestFinished, test, vi } from 'vitest';
import { createLookup } from '../src/glance/lookup.ts';

test('a name keeps its last address while the resolver is silent, and gets a new one when it answers', async () => {
  const answers: ((error: null, found: dns.LookupAddress[]) => void)[] = [];
  const spy = vi.spyOn(dns, 'lookup').mockImplementation((...args: unknown[]) => void answers.push(args[2] as never));
  syncBuiltinESMExports();
  onTestFinished(() => {
    spy.mockRestore();
    syncBuiltinESMExports();
  });
  const clock = createVirtualClock();
  const lookup = createLookup(clock, 'glance');
  const find = (): Promise<unknown> => new Promise((resolve) => lookup('glance', {}, (_, address) => resolve(address)));
  const first = find();
  answers[0]?.(null, [{ address: '10.0.0.1', family: 4 }]);
  expect(await first).toBe('10.0.0.1');
  const second = find();
  await clock.advance(1000);
  expect(await second).toBe('10.0.0.1');
  const third = find();
  answers[1]?.(null, [{ address: '10.0.0.2', family: 4 }]);
  expect(await third).toBe('10.0.0.2');
});
