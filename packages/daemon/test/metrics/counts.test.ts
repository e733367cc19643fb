import { createVirtualClock } from '@quarry/runtime';
import type { Clock } from '@quarry/runtime';
import type { TransferEvent } from '@quarry/swarm';
import { describe, expect, test } from 'vitest';
import { createMetrics } from '../../src/metrics/metrics.ts';
import { createLoopWatch, createTransferTally, openFileLimit } from '../../src/metrics/open-metrics.ts';
import { createBoundedLabel } from '../../src/nova/open-gateway.ts';

describe('the watch of the event loop', () => {
  test('reports the longest delay of the last 30 to 60 seconds', async () => {
    const clock = createVirtualClock();
    let lateMs = 0;
    const late: Clock = { ...clock, now: () => clock.now(), after: (ms, then) => clock.after(ms + lateMs, then) };
    const watch = createLoopWatch({ clock: late });
    await clock.advance(5000);
    expect(watch.worstLagMs()).toBe(0);
    lateMs = 700; // as if something blocked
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

describe('the tally of transfers', () => {
  const refused = (reason: 'busy' | 'error', source: 'peer' | 'origin'): TransferEvent => ({
    kind: 'refused',
    reason,
    source,
    from: undefined,
    askedAtMs: 0,
    atMs: 5,
  });
  const received = (source: 'peer' | 'origin', waitedMs: number, isHedge = false): TransferEvent => ({
    kind: 'received',
    piece: 0,
    source,
    from: undefined,
    wireBytes: 1,
    isHedge,
    askedAtMs: 0,
    firstByteAtMs: 1,
    wholeAtMs: 2,
    waitedMs,
    roomMs: 0,
    limitMs: 0,
    verifiedAtMs: 3,
    presentAtMs: 7,
  });

  test('counts refusals by source and reason, hedges, and what was waited for', () => {
    const tally = createTransferTally();
    const events = [refused('busy', 'peer'), refused('busy', 'peer'), refused('error', 'origin')];
    for (const event of [...events, received('origin', 40), received('peer', 11, true)]) tally.observe(event);
    expect(tally.refusals()).toEqual([
      { source: 'peer', reason: 'busy', count: 2 },
      { source: 'origin', reason: 'error', count: 1 },
    ]);
    expect(tally).toMatchObject({ hedgedPieces: 1, originWaitMs: 40, diskWaitMs: 8 });
  });
});

describe('a label with values from outside', () => {
  test('keeps some words, and neither more of them nor text', () => {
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

describe('metrics that are updated at each scrape', () => {
  test('are as they are then, and one that cannot be read does not take the others with it', async () => {
    const errors: unknown[] = [];
    const metrics = createMetrics(undefined, (error) => errors.push(error));
    let peers = 1;
    metrics.onScrape(() => metrics.set('quarry_peers', peers));
    metrics.onScrape(async () => {
      throw new Error('no such disk');
    });
    expect(await metrics.text()).toContain('quarry_peers 1\n');
    peers = 5;
    expect(await metrics.text()).toContain('quarry_peers 5\n');
    expect(errors).toHaveLength(2);
  });

  test('find the limit of open files in what Linux says', () => {
    const text =
      'Max processes             63432   63432   processes\nMax open files            1024    524288   files\n';
    expect(openFileLimit(text)).toBe(1024);
    expect(openFileLimit(text.replace('1024 ', 'unlimited'))).toBe(Infinity);
    expect(openFileLimit('')).toBeUndefined();
  });
});
