// Invariant: a host with many connections delays only itself.
import type { Socket } from 'node:net';
import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { createConnectionQueue } from '../src/connection-queue.ts';

const ADDRESSES = ['10.0.0.1', '10.0.0.2', '10.0.0.3'];

test("drops the busiest address's connections when the queue is full, and serves addresses round-robin", async () => {
  const arrivals = fc.array(fc.constantFrom(...ADDRESSES), { maxLength: 40, size: 'max' });
  const property = fc.property(fc.integer({ min: ADDRESSES.length, max: 10 }), arrivals, (maxWaiting, addresses) => {
    const queue = createConnectionQueue<string>(maxWaiting);
    let closed = 0;
    for (const remoteAddress of addresses)
      queue.add({ remoteAddress, destroy: () => void (closed += 1) } as unknown as Socket, remoteAddress);
    const taken = Array.from({ length: queue.size }, () => queue.take()?.[1]);
    expect([taken.length, queue.take()]).toEqual([Math.min(maxWaiting, addresses.length), undefined]);
    expect(closed).toBe(addresses.length - taken.length);
    const hosts = new Set(addresses);
    expect(new Set(taken.slice(0, hosts.size))).toEqual(hosts);
  });
  await fc.assert(property);
});
