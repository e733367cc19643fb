import type { PeerId } from '@quarry/content';
import { silentLogger, systemRandom } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { createStreamPair } from '../src/outbox.ts';
import { Server } from '../src/server/tracker-server.ts';
import { batchMessage, memberChannel } from '../src/stream-messages.ts';
import { createLocalCluster } from './support/local-cluster.ts';

test('batches join notices into one message per second per member in a large cluster', async () => {
  const { clock } = createLocalCluster();
  const deps = { self: 's' as PeerId, roster: new Map(), clock, random: systemRandom, logger: silentLogger };
  const server = new Server(deps);
  const join = (number: number) => {
    const peer = `h${number}`.replaceAll('0', 'o') as PeerId; // base58 has no zero
    const [stream, otherEnd] = createStreamPair();
    server.accept(peer, { role: 'node', name: peer, zone: '' }, otherEnd);
    const place = { zone: '', addresses: [], dataAddresses: [] };
    const member = { peer, role: 'node', host: peer, version: '0', ...place } as const;
    const body = memberChannel.update.encode({ member });
    stream.send(batchMessage.encode({ parts: [{ channel: memberChannel.number, body }] }));
    return stream;
  };
  const messages: Uint8Array[] = [];
  join(0).listen({ onMessage: (message) => void messages.push(message), onClose() {} });
  for (let number = 1; number < 300; number += 1) join(number);
  await clock.advance(1500);
  messages.length = 0;

  for (let number = 300; number < 340; number += 1) {
    join(number);
    await clock.advance(100);
  }
  await clock.advance(1000);
  expect(messages.flatMap((message) => batchMessage.decode(message).parts)).toHaveLength(40);
  expect(messages.length).toBeLessThanOrEqual(5);
  server.close();
});
