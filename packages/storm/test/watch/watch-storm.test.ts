import { createLifecycle, createVirtualClock } from '@quarry/runtime';
import { expect, onTestFinished, test } from 'vitest';
import { loadTestVerdict } from '../../../console/src/page/verdict.ts';
import type { DownloadMethod, RunContext } from '../../src/download-method.ts';
import { loadTestReport } from '../../src/watch/load-test-report.ts';
import { watched } from '../../src/watch/watch-storm.ts';
import type { Recording } from '../../src/watch/watch-storm.ts';
import { methodResult, resultOf } from '../support/storm-results.ts';

test.for([
  { store: 0.9, toHosts: 0.2, headline: 'The store was the bottleneck' },
  { store: 0.2, toHosts: 0.9, headline: 'The store was not the bottleneck' },
])("bases the verdict on Glance's traffic, including the seeders' reads (%o)", async ({ store, toHosts, headline }) => {
  const clock = createVirtualClock();
  const lifecycle = createLifecycle();
  onTestFinished(() => lifecycle.close());
  const result = resultOf(methodResult());
  const counter = (utilization: number) => async () => (utilization * result.originBytesPerSecond * clock.now()) / 1000;
  const context = {
    clock,
    lifecycle,
    note: () => {},
    glance: { sentBytes: counter(store) },
    network: { originOutBytes: counter(toHosts) },
  } as unknown as RunContext;
  const seeder = { socket: '/nonexistent', client: { call: async () => ({ hosts: [] }) } };
  const prepare = async () => ({ seeder, unshelve: async () => {}, stats: async () => ({}) });
  const recordings = new Map<string, Recording>();
  const run = await watched({ name: 'quarry', prepare } as unknown as DownloadMethod, recordings).prepare(context);

  const options = new AbortController();
  await run.unshelve({ host: 0, image: 0, atMs: 0 }, '', options);
  await clock.advance(15_000);
  await run.stats(options);
  expect(loadTestVerdict(loadTestReport(result, Infinity, recordings).store, []).headline).toBe(headline);
});
