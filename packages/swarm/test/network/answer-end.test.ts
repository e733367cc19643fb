import type { PeerId } from '@quarry/content';
import { createVirtualClock, silentLogger } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { requestFrame } from '../../src/network/buffered-stream.ts';
import type { FramedStream } from '../../src/network/buffered-stream.ts';
import { createExchangeServer } from '../../src/network/exchange-server.ts';
import { noTraffic } from '../../src/network/traffic.ts';
import { until } from './nodes.ts';

/** A connection with one request. `left` resolves when the bytes of the answer have left. */
function streamWith(request: Uint8Array, left: Promise<void>): FramedStream {
  let at = 0;
  return {
    isOpen: true,
    expect() {},
    fill(target) {
      if (at >= request.length) return new Promise(() => {});
      target.set(request.subarray(at, at + target.length));
      at += target.length;
      return Promise.resolve();
    },
    send: async () => {},
    flush: () => left,
    abort() {},
    close() {},
    onEnd: () => () => {},
  };
}

test('an answer ends when its bytes have left, not when the connection has taken them', async () => {
  const left = Promise.withResolvers<void>();
  let given = 0;
  let hasEnded = false;
  const answer = {
    head: new Uint8Array(2),
    body: new Uint8Array(20),
    pace() {
      given += 1;
      return 10;
    },
    onEnd: (isWhole: boolean) => void (hasEnded = isWhole),
  };
  const traffic = noTraffic();
  const server = createExchangeServer(
    { clock: createVirtualClock(), logger: silentLogger, traffic },
    { maxServedPerPeer: 1, idleTimeoutMs: 10_000 },
  );
  const stream = streamWith(requestFrame(new Uint8Array(3)), left.promise);
  void server.serve('peer' as PeerId, stream, async () => ({
    protocol: '/quarry/test/1',
    maxRequestBytes: 100,
    handler: async () => answer,
  }));
  await until(() => given === 2);
  for (let turn = 0; turn < 20; turn += 1) await Promise.resolve();
  expect(hasEnded).toBe(false);
  expect(traffic.openServed).toBe(1);
  left.resolve();
  await until(() => hasEnded);
  await until(() => traffic.openServed === 0);
});
