import { systemClock } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { checkConfig } from '../../../src/features/config/check-config.ts';
import { loadConfig } from '../../../src/load-config.ts';

const check = async (...set: string[]): Promise<string[]> =>
  await checkConfig(loadConfig({ set }), { clock: systemClock, signal: new AbortController().signal });

test.for(['network.listen', 'network.bootstrap', 'control.metricsListen', 'watch.hours', 'watch.policyFile'])(
  'the configuration check detects an invalid %s without a running daemon',
  (key) => expect(check(`${key}=nonsense`)).rejects.toThrow('nonsense'),
);

test('the configuration check rejects a gateway.glance that points to the gateway itself', async () => {
  await expect(check('gateway.listen=127.0.0.1:9292', 'gateway.glance=http://localhost:9292/v2')).rejects.toThrow(
    'itself',
  );
});

test('the configuration check only warns about an unreachable Glance', async () => {
  expect(await check()).toEqual([]);
  expect(await check('gateway.glance=http://127.0.0.1:1')).toEqual([expect.stringContaining('ECONNREFUSED')]);
});
