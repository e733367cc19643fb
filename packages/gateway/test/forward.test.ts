import { once } from 'node:events';
import { connect } from 'node:net';
import { createVirtualClock } from '@quarry/runtime';
import { afterEach, describe, expect, it } from 'vitest';
import { reply, startScriptedGlance, type ScriptedGlance, type WireRequest } from './support/scripted-glance.ts';
import { query, requestRaw, startGateway, type TestGateway } from './support/start-gateway.ts';

const open: { close(): Promise<void> }[] = [];

afterEach(async () => {
  for (const each of open.splice(0).reverse()) await each.close();
});

async function start(
  answer: (request: WireRequest) => void | Promise<void>,
  options: Parameters<typeof startGateway>[1] = {},
): Promise<{ readonly glance: ScriptedGlance; readonly gateway: TestGateway }> {
  const glance = await startScriptedGlance(answer);
  open.push(glance);
  const gateway = await startGateway(glance.url, options);
  open.push(gateway);
  return { glance, gateway };
}

async function bodyOf(request: WireRequest): Promise<string> {
  const blocks: Buffer[] = [];
  for await (const block of request.body) blocks.push(block);
  return Buffer.concat(blocks).toString('latin1');
}

/** Polls `what` once per event loop iteration until it returns true. */
async function until(what: () => boolean): Promise<void> {
  while (!what()) await new Promise((resolve) => setImmediate(resolve));
}

describe('request forwarding', () => {
  it('preserves the order and case of request headers and removes hop-by-hop headers', async () => {
    const { glance, gateway } = await start((request) => reply(request, '200 OK', []));
    const lines = ['Host: quarry:9292', 'x-Odd: \xe9', 'X-Auth-Token: t', 'x-odd: 2', 'Accept-Encoding: gzip'];
    await requestRaw(
      gateway.port,
      `GET /v2/images?a=%20b&c HTTP/1.1\r\n${lines.join('\r\n')}\r\nKeep-Alive: 5\r\nConnection: close\r\n\r\n`,
    );
    expect(glance.requests[0]).toMatchObject({ method: 'GET', target: '/v2/images?a=%20b&c' });
    expect(glance.requests[0]?.lines).toEqual([
      `Host: 127.0.0.1:${glance.port}`,
      ...lines.slice(1),
      'Connection: keep-alive',
    ]);
  });

  it("sets the Host header to Glance's address and rewrites links in the response to point to the gateway", async () => {
    const glance: ScriptedGlance = await startScriptedGlance((request) => {
      const own = `${glance.url}/image/v2/`;
      if (request.method === 'POST') return reply(request, '201 Created', [['Location', `${own}images/1`]]);
      const links = JSON.stringify({ versions: [{ links: [{ href: own }, { href: 'https://elsewhere/v2/' }] }] });
      reply(request, '300 Multiple Choices', [['Content-Type', 'application/json']], links);
    });
    open.push(glance);
    const gateway = await startGateway(glance.url, { glance: { url: `${glance.url}/image/` } });
    open.push(gateway);
    const versions = await query(gateway.url, '/');
    expect(glance.requests[0]?.headers['host']).toBe(`127.0.0.1:${glance.port}`);
    expect(glance.requests[0]?.target).toBe('/image/');
    const links = [{ href: `${gateway.url}/v2/` }, { href: 'https://elsewhere/v2/' }];
    expect(JSON.parse(versions.body.toString())).toEqual({ versions: [{ links }] });
    const created = await query(gateway.url, '/v2/images', { method: 'POST' });
    expect(created.headers.location).toBe(`${gateway.url}/v2/images/1`);
  });

  it('rewrites redirects to point to the gateway unless that would create a loop', async () => {
    const { glance, gateway } = await start((request) =>
      reply(request, '302 Found', [['Location', `https://127.0.0.1:${glance.port}/v2/`]]),
    );
    expect((await query(gateway.url, '/v2')).headers.location).toBe(`${gateway.url}/v2/`);
    expect((await query(gateway.url, '/v2/')).headers.location).toBe(`https://127.0.0.1:${glance.port}/v2/`);
  });

  it("preserves the request's Content-Length, and uses chunked encoding if there is none", async () => {
    const bodies: string[] = [];
    const { glance, gateway } = await start(async (request) => {
      if (request.headers['transfer-encoding']) {
        for await (const block of request.body) {
          bodies.push(block.toString());
          if (bodies.join('').endsWith('0\r\n\r\n')) break;
        }
      } else bodies.push(await bodyOf(request));
      reply(request, '201 Created', []);
    });
    await query(gateway.url, '/v2/images', { method: 'POST', body: '{}', headers: { 'content-length': 2 } });
    expect(bodies.splice(0)).toEqual(['{}']);
    const chunked = { 'transfer-encoding': 'chunked' };
    await query(gateway.url, '/v2/images/stage', { method: 'PUT', body: 'abc', headers: chunked });
    expect(bodies.join('')).toBe('3\r\nabc\r\n0\r\n\r\n');
    await query(gateway.url, '/v2/images/x', { method: 'DELETE', headers: { 'content-length': 0 } });
    expect(glance.requests.map(({ headers }) => headers['content-length'])).toEqual(['2', undefined, '0']);
  });

  it('relays 100 Continue from Glance to a client that waits for it before sending its body', async () => {
    const seen: string[] = [];
    const { gateway } = await start(async (request) => {
      seen.push('head');
      request.socket.write('HTTP/1.1 100 Continue\r\n\r\n');
      seen.push(await bodyOf(request));
      reply(request, '204 No Content', []);
    });
    const socket = connect(gateway.port, '127.0.0.1');
    socket.write(
      'PATCH /v2/x HTTP/1.1\r\nHost: g\r\nExpect: 100-continue\r\nContent-Length: 4\r\nConnection: close\r\n\r\n',
    );
    const [first] = (await once(socket, 'data')) as [Buffer];
    expect(first.toString()).toBe('HTTP/1.1 100 Continue\r\n\r\n');
    expect(seen).toEqual(['head']);
    socket.write('body');
    const [last] = (await once(socket, 'data')) as [Buffer];
    expect(last.toString()).toMatch(/^HTTP\/1.1 204 No Content\r\n/);
    expect(seen).toEqual(['head', 'body']);
    socket.destroy();
  });

  it("relays Glance's rejection of a request whose body has not been read yet", async () => {
    const { gateway } = await start((request) => {
      request.socket.write('HTTP/1.1 413 Too Large\r\nContent-Type: text/plain\r\nContent-Length: 3\r\n\r\nbig');
    });
    const answer = await query(gateway.url, '/v2/stage', { method: 'PUT', body: Buffer.alloc(5_000_000) });
    expect(answer).toMatchObject({ status: 413, isWhole: true });
    expect(answer.body.toString()).toBe('big');
  });

  it('retries a safe request on a new connection if Glance just closed the keep-alive connection', async () => {
    let isStale = false;
    const { glance, gateway } = await start((request) => {
      if (isStale && request.connection === 0) return void request.socket.resetAndDestroy();
      reply(request, '200 OK', [['Content-Type', 'text/plain']], 'ok');
    });
    await query(gateway.url, '/one');
    isStale = true;
    expect((await query(gateway.url, '/two')).status).toBe(200);
    expect(glance.requests.map(({ target, connection }) => `${target} ${connection}`)).toEqual([
      '/one 0',
      '/two 0',
      '/two 1',
    ]);
  });

  it('opens a new connection for each request that is unsafe to retry', async () => {
    const { glance, gateway } = await start((request) => reply(request, '204 No Content', []));
    await query(gateway.url, '/v2/images');
    for (const method of ['DELETE', 'POST', 'PATCH', 'PUT']) await query(gateway.url, '/v2/images/x', { method });
    expect(glance.requests.map(({ connection }) => connection)).toEqual([0, 1, 2, 3, 4]);
  });
});

describe('response relaying', () => {
  it('relays the status line, headers and body byte for byte', async () => {
    const head = 'HTTP/1.1 299 Odd  Reason\r\nx-b: 1\r\nX-A: \xe9\r\nX-b: 2\r\nDate: never\r\nContent-Length: 3\r\n';
    const { gateway } = await start(({ socket }) => void socket.write(`${head}\r\na\xffb`, 'latin1'));
    const answer = await requestRaw(gateway.port, 'GET / HTTP/1.1\r\nHost: g\r\nConnection: close\r\n\r\n');
    expect(answer).toBe(`${head}Connection: close\r\n\r\na\xffb`);
  });

  it('sends "Connection: keep-alive" only to clients that request it, as Glance does', async () => {
    const { gateway } = await start((request) => reply(request, '200 OK', [['X-A', '1']]));
    const requested = (connection: string): string => `GET / HTTP/1.1\r\nHost: g\r\n${connection}\r\n`;
    const text = requested('Connection: keep-alive\r\n') + requested('') + requested('Connection: close\r\n');
    const head = 'HTTP/1.1 200 OK\r\nX-A: 1\r\nContent-Length: 0\r\n';
    expect(await requestRaw(gateway.port, text)).toBe(
      `${head}Connection: keep-alive\r\n\r\n${head}\r\n${head}Connection: close\r\n\r\n`,
    );
  });

  it('relays a redirect to another server without following it', async () => {
    const { gateway } = await start((request) => reply(request, '302 Found', [['Location', 'http://127.0.0.1:1/']]));
    expect(await query(gateway.url, '/v2')).toMatchObject({
      status: 302,
      headers: { location: 'http://127.0.0.1:1/' },
    });
  });

  it('does not add a Date header to a relayed response', async () => {
    const { gateway } = await start((request) => reply(request, '200 OK', []));
    expect((await query(gateway.url, '/')).headers.date).toBeUndefined();
  });

  it.each([
    ['with chunked encoding', 'Transfer-Encoding: chunked\r\n\r\n2\r\nab\r\n1\r\nc\r\n0\r\n\r\n'],
    ['without a length and then closes the connection', 'Connection: close\r\n\r\nabc'],
  ])('relays the complete body when Glance sends it %s', async (_, rest) => {
    const { gateway } = await start(({ socket }) => void socket.end(`HTTP/1.1 200 OK\r\n${rest}`));
    const answer = await query(gateway.url, '/');
    expect(answer).toMatchObject({ status: 200, isWhole: true });
    expect(answer.body.toString()).toBe('abc');
  });

  it('relays the final response that follows an interim 1xx response', async () => {
    const { gateway } = await start(({ socket }) => {
      socket.write('HTTP/1.1 102 Processing\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok');
    });
    expect((await query(gateway.url, '/')).body.toString()).toBe('ok');
  });

  it('preserves the HTML or JSON body of a 503 response', async () => {
    for (const [type, body] of [
      ['text/html', '<html>busy</html>'],
      ['application/json', '{"code":"503"}'],
    ] as const) {
      const { gateway } = await start((request) => reply(request, '503 Busy', [['Content-Type', type]], body));
      const answer = await query(gateway.url, '/v2/images');
      expect(answer).toMatchObject({ status: 503, headers: { 'content-type': type } });
      expect(answer.body.toString()).toBe(body);
    }
  });

  it('adds a Content-Type to an error response that has none, because Nova would fail instead of retrying', async () => {
    const { gateway } = await start((request) => reply(request, '503 Busy', []));
    expect((await query(gateway.url, '/')).headers['content-type']).toBe('text/plain');
  });

  it.each([
    ['is truncated', (socket: WireRequest['socket']) => void socket.end('abc')],
    ['is reset', (socket: WireRequest['socket']) => void socket.write('abc', () => socket.resetAndDestroy())],
  ])("aborts the client connection without padding the body when Glance's response %s", async (_, then) => {
    const { gateway } = await start(({ socket }) => {
      socket.write('HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\n', () => then(socket));
    });
    const answer = await query(gateway.url, '/');
    expect(answer).toMatchObject({ status: 200, isWhole: false });
    expect('abc'.startsWith(answer.body.toString())).toBe(true);
  });

  it('omits the terminating chunk when a chunked response from Glance is truncated', async () => {
    const { gateway } = await start(({ socket }) => {
      socket.end('HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n');
    });
    const answer = await requestRaw(gateway.port, 'GET / HTTP/1.1\r\nHost: g\r\n\r\n');
    expect(answer).not.toMatch(/\r\n0\r\n\r\n$/);
  });

  it('aborts the response when Glance stalls mid-body for longer than the idle timeout', async () => {
    const clock = createVirtualClock();
    const { gateway } = await start(
      ({ socket }) => void socket.write('HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\nabc'),
      { clock, idleTimeoutMs: 1_000 },
    );
    const answered = query(gateway.url, '/');
    await until(() => clock.pending > 0);
    // Give the body's idle timer time to start. It replaces the header timer once the first bytes have arrived.
    const socket = connect(gateway.port, '127.0.0.1');
    socket.write('GET /other HTTP/1.1\r\nHost: g\r\n\r\n');
    await once(socket, 'data');
    socket.destroy();
    await clock.advance(1_001);
    expect(await answered).toMatchObject({ status: 200, isWhole: false });
  });

  it('does not time out a response while waiting for a client that is not reading', async () => {
    const clock = createVirtualClock();
    const body = Buffer.alloc(24 * 2 ** 20, 'x');
    const { glance, gateway } = await start(
      ({ socket }) => {
        socket.write(`HTTP/1.1 200 OK\r\nContent-Length: ${body.length}\r\n\r\n`);
        socket.write(body);
      },
      { clock, stallMs: 1_000 },
    );
    const socket = connect(gateway.port, '127.0.0.1');
    socket.write('GET / HTTP/1.1\r\nHost: g\r\nConnection: close\r\n\r\n');
    await once(socket, 'connect');
    socket.pause();
    await until(() => glance.sockets.size > 0 && clock.pending > 0);
    for (let i = 0; i < 50; i += 1) await clock.advance(100);
    let received = 0;
    socket.on('data', (block: Buffer) => {
      received += block.length;
    });
    socket.resume();
    await once(socket, 'close');
    expect(received).toBeGreaterThan(body.length);
  });
});

describe('Glance failures', () => {
  it.each([
    ['GET', 503],
    ['DELETE', 503],
    ['POST', 503],
    ['PUT', 502],
  ])('responds to a %s request with a plain-text %i when Glance is unreachable', async (method, status) => {
    const { glance, gateway } = await start(() => {});
    await glance.close();
    const answer = await query(gateway.url, '/v2/images', { method, headers: { 'X-Auth-Token': 'secret' } });
    expect(answer).toMatchObject({ status, isWhole: true });
    expect(answer.headers['content-type']).toMatch(/^text\/plain/);
    expect(answer.body.toString()).toContain('is not reachable');
  });

  it.each([
    ['GET', 503],
    ['POST', 502],
    ['PUT', 502],
  ])(
    'responds to a %s request with %i when Glance disconnects and might already have processed it',
    async (method, status) => {
      const { gateway } = await start(({ socket }) => void socket.destroy());
      expect(await query(gateway.url, '/v2/images', { method })).toMatchObject({ status });
    },
  );

  it('responds with 503 when the upstream server does not speak HTTP, without exposing what it sent', async () => {
    const { gateway } = await start(({ socket }) => void socket.end('SSH-2.0-secret\r\n\r\n'));
    const answer = await query(gateway.url, '/v2/images');
    expect(answer.status).toBe(503);
    expect(answer.body.toString() + gateway.log.join('')).not.toContain('SSH-2.0');
  });

  it('responds with 503 when Glance does not respond within the timeout', async () => {
    const clock = createVirtualClock();
    const { glance, gateway } = await start(() => {}, { clock, responseMs: 1_000 });
    const answered = query(gateway.url, '/v2/images');
    await until(() => glance.requests.length > 0);
    await clock.advance(1_001);
    expect(await answered).toMatchObject({ status: 503 });
  });

  it('waits indefinitely for Glance to respond to a request that is unsafe to retry', async () => {
    const clock = createVirtualClock();
    let finish: () => void = () => {};
    const { glance, gateway } = await start(
      (request) => {
        finish = () => reply(request, '202 Accepted', []);
      },
      { clock, responseMs: 1_000, stallMs: 1_000 },
    );
    const answered = query(gateway.url, '/v2/images/x/import', { method: 'POST', body: '{}' });
    await until(() => glance.requests.length > 0);
    await clock.advance(3_600_000);
    finish();
    expect(await answered).toMatchObject({ status: 202 });
  });
});

describe('client failures', () => {
  it('aborts the Glance request when the client disconnects before the response', async () => {
    const { glance, gateway } = await start(() => {});
    const socket = connect(gateway.port, '127.0.0.1');
    socket.write('GET / HTTP/1.1\r\nHost: g\r\n\r\n');
    await until(() => glance.requests.length > 0);
    socket.destroy();
    await until(() => glance.sockets.size === 0);
    expect(gateway.answered).toEqual([]);
  });

  it('does not send Glance the terminating chunk when the client disconnects mid-upload', async () => {
    let ended = '';
    const { glance, gateway } = await start(async (request) => {
      ended = await bodyOf(request);
    });
    const socket = connect(gateway.port, '127.0.0.1');
    socket.write('POST / HTTP/1.1\r\nHost: g\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n');
    await until(() => glance.requests.length > 0);
    socket.destroy();
    await until(() => glance.sockets.size === 0);
    expect(ended).not.toContain('0\r\n\r\n');
  });

  it('rejects malformed requests with 400 and oversized headers with 431, without logging them', async () => {
    const { gateway } = await start((request) => reply(request, '200 OK', []), { maxHeaderBytes: 2_000 });
    expect(await requestRaw(gateway.port, 'nonsense\r\n\r\n')).toMatch(
      /^HTTP\/1.1 400 Bad Request\r\nContent-Type: text/,
    );
    const long = `GET / HTTP/1.1\r\nHost: g\r\nX-Auth-Token: ${'s'.repeat(3_000)}\r\n\r\n`;
    expect(await requestRaw(gateway.port, long)).toMatch(/^HTTP\/1.1 431 /);
    expect(gateway.log.join('')).not.toContain('sss');
  });
});
