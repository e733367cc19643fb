// Both ends of the port run in this thread, so they share one virtual clock.
import { once } from 'node:events';
import { MessageChannel } from 'node:worker_threads';
import type { PeerId } from '@quarry/content';
import { createVirtualClock } from '@quarry/runtime';
import { expect, onTestFinished, test } from 'vitest';
import { createOwnLimits, createRemoteLimits } from '../src/thread/host-limits.ts';
import type { ByteLimit } from '../src/thread/host-limits.ts';

const RATE = 1e6;
const RATES = { uploadBytesPerSecond: RATE, downloadBytesPerSecond: RATE };
const peer = 'peer' as PeerId;

function startThreads() {
  const clock = createVirtualClock();
  const certified: string[] = [];
  const first = createOwnLimits(clock, RATES, { noteCertified: (address) => void certified.push(address) });
  const { port1, port2 } = new MessageChannel();
  const extra = createRemoteLimits(clock, RATES, port1);
  const stop = new AbortController();
  first.serve(port2);
  onTestFinished(() => {
    stop.abort();
    port1.close();
  });
  /** Resolves once all earlier messages on the port have been replied to. */
  const roundTrip = (): Promise<unknown> => extra.admitsProbe('round trip' as PeerId);
  const run = async (ms: number): Promise<void> => {
    for (let passed = 0; passed < ms; passed += 5) {
      await roundTrip();
      await clock.advance(5);
      await roundTrip();
    }
  };
  const startFlow = (limit: ByteLimit, turn: { readonly owner?: string; readonly isUrgent?: boolean } = {}) => {
    const flow = { bytes: 0 };
    const take = async (): Promise<void> => {
      for (const bytes = limit.slice(2 ** 18); ; flow.bytes += bytes)
        await limit.take(bytes, { ...turn, signal: stop.signal });
    };
    take().catch(() => {}); // the test has ended
    return flow;
  };
  return { clock, first, extra, certified, ports: [port1, port2] as const, roundTrip, run, startFlow };
}

test.each(['upload', 'download'] as const)(
  'shares one %s limit equally between flows on two threads',
  async (direction) => {
    const { first, extra, run, startFlow } = startThreads();
    const flows = [first, extra].map((limits) => startFlow(limits[direction]));
    await run(2000);
    for (const { bytes } of flows) expect(bytes / (2 * RATE)).toBeCloseTo(0.5, 1);
  },
);

test('does not give a peer a larger share of the limit for using connections on more threads', async () => {
  const { first, extra, run, startFlow } = startThreads();
  for (const limits of [first, first, extra, extra]) startFlow(limits.upload, { owner: 'greedy' });
  const modest = startFlow(extra.upload, { owner: 'modest' });
  await run(2000);
  expect(modest.bytes / (2 * RATE)).toBeGreaterThan(0.45);
});

test('gives urgent flows on an additional thread three quarters of the limit', async () => {
  const { first, extra, run, startFlow } = startThreads();
  startFlow(first.download);
  const urgent = [1, 2].map(() => startFlow(extra.download, { isUrgent: true }));
  await run(2000);
  expect(urgent.reduce((sum, { bytes }) => sum + bytes, 0) / (2 * RATE)).toBeCloseTo(0.75, 1);
});

test('avoids a cross-thread call per block while the limit is not reached, until the rate changes', async () => {
  const { first, extra, clock } = startThreads();
  const waiting = first.upload.take(1);
  await clock.advance(50);
  await waiting;
  await extra.upload.take(1000);
  expect(extra.upload.take(1000)).toBeUndefined();
  extra.setRates(RATES);
  await expect(extra.upload.take(1000)).resolves.toBeUndefined();
});

test.each(['is canceled', 'loses its thread'])('does not delay other calls after a call %s', async (how) => {
  const { first, extra, clock, ports, roundTrip } = startThreads();
  const cancel = new AbortController();
  extra.upload.take(1000 * RATE, cancel)?.catch(() => {}); // canceled below
  await roundTrip();
  const next = first.upload.take(1000);
  if (how === 'is canceled') {
    cancel.abort();
    await roundTrip();
  } else {
    ports[0].close();
    await once(ports[1], 'close');
  }
  await clock.advance(2);
  await next;
  expect(first.isShared()).toBe(how === 'is canceled');
});

test('counts probes and handshakes across all threads', async () => {
  const { first, extra, certified } = startThreads();
  extra.noteCertified('192.0.2.7', peer);
  const probes = Array.from({ length: 200 }, (_, i) => (i % 2 === 0 ? first : extra).admitsProbe(peer));
  expect((await Promise.all(probes)).filter(Boolean)).toHaveLength(128);
  expect(certified).toEqual(['192.0.2.7']);
});
