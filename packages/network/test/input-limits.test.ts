import type { MultiaddrConnection } from '@libp2p/interface';
import { multiaddrConnectionPair } from '@libp2p/utils';
import type { AbstractMessageStream } from '@libp2p/utils';
import type { PeerId } from '@quarry/content';
import { createVirtualClock } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { createInputLimits } from '../src/input-limits.ts';

const READ_MS = 50;
const SECONDS = 20;

/**
 * Each connection delivers a numbered read whenever it is not paused. As in libp2p, the CPU time for a read is spent in
 * a microtask.
 */
async function flood(peer: string, connectionCount: number) {
  const virtual = createVirtualClock();
  let workMs = 0;
  const clock = { ...virtual, now: () => virtual.now() + workMs };
  const limits = createInputLimits({
    clock: { ...clock, cpuMs: () => workMs },
    isTrusted: (one) => one === 'seeder',
    afterRead() {},
  });
  const connections = Array.from({ length: connectionCount }, () => {
    const [, connection] = multiaddrConnectionPair() as [unknown, MultiaddrConnection & AbstractMessageStream];
    const state = { connection, sent: 0, received: [] as number[] };
    limits.chargeTo(peer as PeerId, connection);
    connection.addEventListener('message', ({ data }) => {
      state.received.push(...data.subarray());
      queueMicrotask(() => queueMicrotask(() => (workMs += READ_MS)));
    });
    return state;
  });
  while (clock.now() < SECONDS * 1000) {
    for (const state of connections.filter(({ connection }) => connection.readStatus === 'readable')) {
      state.connection.onData(Uint8Array.of(state.sent));
      state.sent += 1;
      await new Promise(setImmediate);
    }
    await virtual.advance(10);
  }
  for (const { connection } of connections) connection.abort(new Error('test finished'));
  return { share: workMs / clock.now(), received: connections.map(({ received }) => received) };
}

test.for([1, 2, 40])(
  'limits a node with %i connections to a quarter of the CPU time without losing data',
  async (count) => {
    const { share, received } = await flood('node', count);
    expect(share).toBeGreaterThan(0.2);
    expect(share).toBeLessThan(0.32); // includes the initial one-second burst
    for (const bytes of received) expect(bytes).toEqual([0, ...bytes.slice(1).map((_, at) => at + 1)]);
  },
);

test("does not limit the CPU time spent on a seeder's input", async () => {
  expect((await flood('seeder', 1)).share).toBeGreaterThan(0.8);
});
