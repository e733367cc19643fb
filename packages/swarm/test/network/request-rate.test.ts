import type { PeerId } from '@quarry/content';
import { createVirtualClock, silentLogger } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { createExchangeServer } from '../../src/network/exchange-server.ts';
import { noTraffic } from '../../src/network/traffic.ts';
import type { FramedStream } from '../../src/network/buffered-stream.ts';
import { until } from './nodes.ts';

/** A peer that sends empty requests without end. */
function floodingStream(): FramedStream {
  let ended: Error | undefined;
  return {
    isOpen: true,
    expect() {},
    fill: () => (ended ? Promise.reject(ended) : Promise.resolve()),
    send: async () => {},
    abort: (error) => void (ended = error),
    close() {},
    onEnd: () => () => {},
  };
}

test('a peer that floods a node with requests is slowed down, and other peers are not', async () => {
  const clock = createVirtualClock();
  const server = createExchangeServer(
    { clock, logger: silentLogger, traffic: noTraffic() },
    { maxServedPerPeer: 1, idleTimeoutMs: 10_000 },
  );
  const served = new Map<PeerId, number>();
  const serve = (peer: PeerId): void =>
    void server.serve(peer, floodingStream(), async () => ({
      protocol: '/quarry/test/1',
      maxRequestBytes: 0,
      handler: async () => {
        served.set(peer, (served.get(peer) ?? 0) + 1);
        return new Uint8Array(0);
      },
    }));
  const [one, other] = ['one', 'other'] as [PeerId, PeerId];
  serve(one);
  await until(() => served.get(one) === 10_000 && clock.pending > 0);
  await clock.advance(1000);
  expect(served.get(one)).toBe(15_000);
  serve(other);
  await until(() => served.get(other) === 10_000);
  expect(served.get(one)).toBe(15_000);
  server.close(new Error('done'));
  await clock.advance(1000);
});
