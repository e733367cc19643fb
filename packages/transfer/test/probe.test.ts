import { PassThrough } from 'node:stream';
import type { PeerId } from '@quarry/content';
import { createVirtualClock } from '@quarry/runtime';
import type { Clock } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { PROBE_UNITS, probeResponseBytes } from '../src/blocks.ts';
import type { Connection } from '../src/thread/connection.ts';
import type { Dialer } from '../src/thread/dialer.ts';
import { probe } from '../src/thread/probe.ts';

test('accepts a probe response that arrived while the process was suspended', async () => {
  const timers = new Set<() => void>();
  const clock: Clock = { ...createVirtualClock(), after: (_, ring) => (timers.add(ring), () => timers.delete(ring)) };
  const connection: Connection = { stream: new PassThrough(), onBytes() {}, onClose() {}, receivedBytes: 0 };
  const dialer = { dial: async () => connection } as unknown as Dialer;
  const outcome = probe({ dialer, clock }, { id: 1, peer: 'peer' as PeerId, route: [] });
  for (const units of [0, ...PROBE_UNITS]) {
    await new Promise(setImmediate);
    // After a pause, Node.js runs all expired timers before it reads from sockets.
    if (units > 0) for (const ring of new Set(timers)) if (timers.delete(ring)) ring();
    connection.onBytes(Buffer.alloc(0), probeResponseBytes(units));
  }
  expect(await outcome).toBe('complete');
});
