import { once } from 'node:events';
import { connect } from 'node:net';
import { createVirtualClock } from '@quarry/runtime';
import { expect, onTestFinished, test } from 'vitest';
import { start } from './support/file-gateway.ts';
import { reply, type WireRequest } from './support/scripted-glance.ts';
import { query } from './support/start-gateway.ts';

test('a closing gateway waits for a request for as long as its client does, and keeps saying so', async () => {
  const clock = createVirtualClock();
  const received = Promise.withResolvers<WireRequest>();
  const { gateway } = await start(received.resolve, { clock });
  const answered = query(gateway.url, '/v2/images', { method: 'POST' });
  const request = await received.promise;
  const counts: number[] = [];
  const closed = gateway.gateway.close({ graceMs: Infinity, onWaiting: (count) => counts.push(count) });
  await clock.advance(3_600_000);
  reply(request, '201 Created', [], '{}');
  expect((await answered).status).toBe(201);
  await closed;
  expect([counts.length, new Set(counts)]).toEqual([180, new Set([1])]);
});

test('a closing gateway disconnects a client that has stopped reading', async () => {
  const clock = createVirtualClock();
  const large = Buffer.alloc(2 ** 26);
  const { gateway } = await start((request) => reply(request, '200 OK', [], large), { clock, stallMs: Infinity });
  const socket = connect(Number(new URL(gateway.url).port), '127.0.0.1').on('error', () => {});
  onTestFinished(() => void socket.destroy());
  socket.write('GET /v2/images HTTP/1.1\r\nHost: gateway\r\n\r\n');
  await once(socket, 'readable');
  let isClosed = false;
  void gateway.gateway.close({ graceMs: Infinity }).then(() => (isClosed = true));
  await expect.poll(() => clock.advance(600_000).then(() => isClosed)).toBe(true);
});
