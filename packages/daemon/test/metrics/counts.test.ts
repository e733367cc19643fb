import { createVirtualClock } from '@quarry/runtime';
import type { Clock } from '@quarry/runtime';
import { describe, expect, test } from 'vitest';
import { createMetrics } from '../../src/metrics/metrics.ts';
import { createEventLoopMonitor, createStreamTally } from '../../src/metrics/open-metrics.ts';
import { createBoundedLabel } from '../../src/gateway/gateway-observer.ts';
import { streamEvent } from '../../../download/test/history/stream-event.ts';

describe('event loop monitor', () => {
  test('reports the longest event loop delay in the last 30 to 60 seconds', async () => {
    const clock = createVirtualClock();
    let lateMs = 0;
    const late: Clock = { ...clock, now: () => clock.now(), after: (ms, then) => clock.after(ms + lateMs, then) };
    const watch = createEventLoopMonitor({ clock: late });
    await clock.advance(5000);
    expect(watch.worstLagMs()).toBe(0);
    lateMs = 700; // simulates a blocked event loop
    await clock.advance(1200);
    lateMs = 0;
    await clock.advance(2000);
    expect(watch.worstLagMs()).toBe(700);
    await clock.advance(29_000);
    expect(watch.worstLagMs()).toBe(700);
    await clock.advance(61_000);
    expect(watch.worstLagMs()).toBe(0);
    watch.close();
  });
});

test('counts streams by source and outcome, and sums their disk wait time', async () => {
  const [tally, metrics] = [createStreamTally(), createMetrics()];
  tally.observe(streamEvent(0, 900, { outcome: 'failed', limitMs: 11 }));
  tally.observe(streamEvent(0, 900, { outcome: 'failed', writeMs: 250 }));
  tally.observe(streamEvent(0, 900, { source: 'origin', limitMs: 500 }));
  tally.set(metrics);
  expect((await metrics.text()).split('\n')).toEqual(
    expect.arrayContaining([
      'quarry_received_streams_total{source="peer",outcome="failed"} 2',
      'quarry_received_streams_total{source="origin",outcome="complete"} 1',
      'quarry_disk_wait_seconds_total 0.25',
    ]),
  );
});

describe('bounded metric label', () => {
  test('accepts a limited number of short identifiers, and maps all other values to "other"', () => {
    const label = createBoundedLabel(2);
    expect(['GATEWAY_STALLED', 'no-hash', 'third', 'GATEWAY_STALLED'].map(label)).toEqual([
      'GATEWAY_STALLED',
      'no-hash',
      'other',
      'GATEWAY_STALLED',
    ]);
    const free = createBoundedLabel(9);
    for (const text of ['has spaces', 'x'.repeat(49), '', 'a"b', '4a6e3d10-uuid']) expect(free(text)).toBe('other');
  });
});

describe('metrics that are updated on each scrape', () => {
  test('reports current values on each scrape, even if another metric cannot be read', async () => {
    const errors: unknown[] = [];
    const metrics = createMetrics(undefined, (error) => errors.push(error));
    let peers = 1;
    metrics.onScrape(() => metrics.set('quarry_members', peers));
    metrics.onScrape(async () => {
      throw new Error('no such disk');
    });
    expect(await metrics.text()).toContain('quarry_members 1\n');
    peers = 5;
    expect(await metrics.text()).toContain('quarry_members 5\n');
    expect(errors).toHaveLength(2);
  });
});

test('concurrent scrapes share a single read of a hung disk', async () => {
  const metrics = createMetrics();
  const disk = Promise.withResolvers<void>();
  let reads = 0;
  metrics.onScrape(() => {
    reads += 1;
    return disk.promise;
  });
  const texts = Array.from({ length: 8 }, () => metrics.text());
  disk.resolve();
  await Promise.all(texts);
  expect(reads).toBe(1);
});
