import { pb } from '@quarry/network/messages';
import { expect, test } from 'vitest';
import { createLocalCluster } from './support/local-cluster.ts';

const blob = pb.message<{ bytes: Uint8Array }>('Blob', { bytes: [1, pb.bytes(2 ** 20)] });
const channel = { number: 99, update: blob, notice: blob };

test('never disconnects a host from its own tracker for exceeding its credit', async () => {
  const { clock, add } = createLocalCluster();
  const host = add('a');
  let joins = 0;
  host.tracker.serve(channel, () => ({ update() {}, join: () => void (joins += 1) }));
  const send = host.client.open(channel, { onNotice() {} });
  // Every connection attempt reads the host's addresses. Kill the host after too many, so that a reconnect loop cannot
  // hang the test.
  let reads = 0;
  const addresses = host.network.addresses.bind(host.network);
  host.network.addresses = () => ((reads += 1) === 10_000 && queueMicrotask(() => host.kill()), addresses());
  host.start();
  await clock.advance(1000);
  for (let count = 0; count < 300; count += 1) {
    send({ bytes: new Uint8Array(2 ** 17) });
    await clock.advance(6);
  }
  expect(reads).toBeGreaterThan(0);
  expect(reads).toBeLessThan(100);
  expect(joins).toBe(1);
});
