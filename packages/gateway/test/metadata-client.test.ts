// The gateway fetches metadata with undici but forwards requests with node:http. Both clients must interpret Glance's
// responses in the same way.
import { once } from 'node:events';
import { createServer } from 'node:net';
import type { AddressInfo, Socket } from 'node:net';
import { gzipSync } from 'node:zlib';
import { createVirtualClock, errorCode } from '@quarry/runtime';
import { describe, expect, onTestFinished, test } from 'vitest';
import { createUpstream } from '../src/index.ts';

const head = (status: string, ...lines: string[]): string => [`HTTP/1.1 ${status}`, ...lines, '', ''].join('\r\n');
const LONG = 'x'.repeat(300_000);
const ZIPPED = gzipSync('ok').toString('latin1');
const COMPRESSED_JSON = head('200 OK', 'Content-Encoding: gzip', 'Content-Type: application/json');
const CHUNKED = head('200 OK', 'Transfer-Encoding: chunked');

describe.for(['request', 'get'] as const)('Upstream.%s', (send) => {
  /** Starts a fake Glance that sends the given text and closes the connection. Without any text, it never responds. */
  async function start(answer?: string) {
    const received = Promise.withResolvers<[string, Socket]>();
    const server = createServer((socket) =>
      socket
        .on('error', () => {})
        .once('data', (bytes) => {
          received.resolve([bytes.toString('latin1'), socket]);
          if (answer !== undefined) socket.end(answer, 'latin1');
        }),
    );
    await once(server.listen(0, '127.0.0.1'), 'listening');
    const host = `127.0.0.1:${(server.address() as AddressInfo).port}`;
    const clock = createVirtualClock();
    const upstream = createUpstream({ clock }, { url: `http://${host}/image`, responseMs: 1000 });
    onTestFinished(() => void server.close());
    onTestFinished(() => upstream.close());
    const rawHeaders = ['Host', 'gateway', 'X-Auth-Token', 'é', 'X-Roles', 'a', 'X-Roles', 'b'];
    const request = { method: 'GET', path: '/v2?a=1', rawHeaders: [...rawHeaders, 'Accept-Encoding', 'identity'] };
    const result = upstream[send]({ ...request, signal: new AbortController().signal })
      .then(async (answered) => `${answered.status} ${String(await upstream.readResponse(answered))}`)
      .catch(errorCode);
    return { result, received: received.promise, host, clock, upstream };
  }

  test.for([
    ['an error status', `${head('401 No', 'Content-Length: 2')}no`, '401 no'],
    ['a redirect', head('302 Found', 'Location: http://127.0.0.1:1/', 'Content-Length: 0'), '302 '],
    ['a long body that ends when the connection closes', head('200 OK') + LONG, `200 ${LONG}`],
    ['a compressed body', head('200 OK', 'Content-Encoding: gzip') + ZIPPED, '200 ok'],
    ['compressed JSON', COMPRESSED_JSON + ZIPPED, '200 ok'],
    ['truncated compressed JSON', COMPRESSED_JSON + ZIPPED.slice(0, -4), 'GATEWAY_GLANCE_TRUNCATED'],
    ['a chunked body', `${CHUNKED}2\r\nok\r\n0\r\n\r\n`, '200 ok'],
    ['a truncated body', head('200 OK', `Content-Length: ${2 * LONG.length}`) + LONG, 'GATEWAY_GLANCE_TRUNCATED'],
    [
      'a truncated body and "Connection: close"',
      `${head('200 OK', 'Content-Length: 9', 'Connection: close')}ok`,
      'GATEWAY_GLANCE_TRUNCATED',
    ],
    ['a chunked body that has no terminating chunk', `${CHUNKED}2\r\nok\r\n`, 'GATEWAY_GLANCE_TRUNCATED'],
    ['oversized headers', head('200 OK', `X: ${LONG}`), 'GATEWAY_BAD_RESPONSE'],
    ['a protocol other than HTTP', 'SSH-2.0\r\n', 'GATEWAY_BAD_RESPONSE'],
    ['no data at all', '', 'GATEWAY_GLANCE_UNREACHABLE'],
  ])('handles a Glance response with %s', async ([, answer, expected]) =>
    expect(await (await start(answer)).result).toBe(expected),
  );

  test("sends all of the caller's headers, with Host set to Glance's address", async () => {
    const { received, host } = await start('');
    const lines = (await received)[0].toLowerCase().split('\r\n');
    expect(lines.filter((line) => line !== '' && !line.startsWith('connection:'))).toEqual([
      'get /image/v2?a=1 http/1.1',
      `host: ${host}`,
      'x-auth-token: é',
      'x-roles: a',
      'x-roles: b',
      'accept-encoding: identity',
    ]);
  });

  test.for(['GATEWAY_STALLED', 'GATEWAY_CLOSED'])(
    'fails with %s and closes the connection when Glance does not respond',
    async (code) => {
      const { result, received, clock, upstream } = await start();
      const closed = once((await received)[1], 'close');
      if (code === 'GATEWAY_CLOSED') upstream.close();
      else await clock.advance(1000);
      expect(await result).toBe(code);
      await closed;
    },
  );
});
