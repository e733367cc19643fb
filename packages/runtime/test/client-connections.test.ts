import { once } from 'node:events';
import { createServer, get, type IncomingMessage, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { text } from 'node:stream/consumers';
import { expect, onTestFinished, test } from 'vitest';
import { createClientConnections, createVirtualClock, openFileLimit } from '../src/index.ts';

test("queues Nova's additional downloads instead of closing running ones when file descriptors are scarce", async () => {
  const clock = createVirtualClock();
  const fileShare = 16 / (openFileLimit() ?? Infinity); // four connection slots
  const clients = createClientConnections(clock, { maxConnections: 1024, fileShare, requestMs: 250, keptRequests: 64 });
  const running: ServerResponse[] = [];
  let [connections, isEnding] = [0, false];
  const server = createServer((_, response) =>
    clients.answer(response, () => {
      clients.accept(response, 'nova');
      response.write('a');
      if (isEnding) response.end('b');
      else running.push(response);
    }),
  );
  clients.guard(server);
  server.on('connection', () => (connections += 1));
  await once(server.listen(0, '127.0.0.1'), 'listening');
  onTestFinished(() => {
    server.close();
    clients.close();
  });
  const { port } = server.address() as AddressInfo;
  const bodies = Array.from({ length: 8 }, async () => {
    const [answer] = await once(get({ host: '127.0.0.1', port, agent: false }), 'response');
    return await text(answer as IncomingMessage).catch(() => 'cut');
  });
  while (connections < 8 || running.length < 4) await new Promise(setImmediate);
  await clock.advance(200);
  isEnding = true;
  for (const response of running) response.end('b');
  expect(await Promise.all(bodies)).toEqual(Array(8).fill('ab'));
});
