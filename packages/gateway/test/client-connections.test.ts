import { once } from 'node:events';
import { connect, type Socket } from 'node:net';
import { createVirtualClock } from '@quarry/runtime';
import { describe, expect, it, onTestFinished } from 'vitest';
import { start as startBefore } from './support/file-gateway.ts';
import { reply, type WireRequest } from './support/scripted-glance.ts';
import { query, type startGateway, type TestGateway } from './support/start-gateway.ts';

/**
 * A fake Glance that accepts tokens starting with `good`. For /v2/slow, it sends only the start of the response body.
 */
function respondAsGlance(request: WireRequest): void {
  if (!request.headers['x-auth-token']?.startsWith('good')) return reply(request, '401 Unauthorized', []);
  if (request.target !== '/v2/slow') return reply(request, '200 OK', [], 'ok');
  request.socket.write('HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\nabc');
}

const start = (options: Parameters<typeof startGateway>[1], answer = respondAsGlance): ReturnType<typeof startBefore> =>
  startBefore(answer, options);

/** Opens a new connection to the gateway and writes `text` to it. */
async function open({ port }: TestGateway, text: string): Promise<Socket> {
  const socket = connect(port, '127.0.0.1');
  onTestFinished(() => void socket.destroy());
  socket.on('error', () => {});
  socket.resume(); // a paused socket would not notice that it was closed
  await once(socket, 'connect');
  if (text !== '') await new Promise((resolve) => socket.write(text, resolve));
  return socket;
}

const closed = (socket: Socket): Promise<void> => new Promise((resolve) => void socket.once('close', () => resolve()));
const asNova = { headers: { 'X-Auth-Token': 'good' } };
const slow = 'GET /v2/slow HTTP/1.1\r\nHost: g\r\nX-Auth-Token: good\r\n\r\n';

describe('the connection limit', () => {
  it.each([
    ['has sent nothing', ''],
    ['never finishes its headers', 'GET /v2/images HTTP/1.1\r\nX-Slow: '],
    ['never finishes its body', 'POST /v2/images HTTP/1.1\r\nHost: g\r\nContent-Length: 9\r\n\r\nabc'],
  ])('frees a slot for a new client by closing a connection that %s', async (_, text) => {
    // Never respond to the POST, as if Glance were still waiting for its body.
    const { glance, gateway } = await start({ maxConnections: 2 }, (request) => {
      if (request.method !== 'POST') respondAsGlance(request);
    });
    const download = await open(gateway, slow);
    await once(download, 'data');
    const idle = await open(gateway, text);
    if (text.startsWith('POST')) while (glance.requests.length < 2) await new Promise(setImmediate);
    const [answer] = await Promise.all([query(gateway.url, '/', asNova), closed(idle)]);
    expect(answer.status).toBe(200);
    expect(download.destroyed).toBe(false);
  });

  it('gives Glance time to check a pending request before closing its connection for a new client', async () => {
    const clock = createVirtualClock();
    const { glance, gateway } = await start({ maxConnections: 1, clock, requestMs: 4000 }, (request) => {
      if (request.headers['x-auth-token'] === 'good') respondAsGlance(request);
    });
    const unknown = await open(gateway, 'GET /v2/images HTTP/1.1\r\nHost: g\r\n\r\n');
    while (glance.requests.length < 1) await new Promise(setImmediate);
    const answer = query(gateway.url, '/', asNova);
    while (!unknown.destroyed) {
      await clock.advance(250);
      await query(glance.url, '/', asNova);
    }
    expect(clock.now()).toBeGreaterThanOrEqual(5000);
    expect((await answer).status).toBe(200);
  });
});

describe('HTTP pipelining', () => {
  const requests = (count: number): string =>
    Array.from({ length: count }, (_, n) => `GET /${n} HTTP/1.1\r\nHost: g\r\nX-Auth-Token: good\r\n\r\n`).join('');

  it('forwards pipelined requests to Glance one at a time and responds in order', async () => {
    let atGlance = 0;
    const { glance, gateway } = await start({}, (request) => {
      atGlance += 1;
      expect(atGlance).toBe(1);
      setImmediate(() => {
        atGlance -= 1;
        reply(request, '200 OK', [], `<${request.target}>`);
      });
    });
    const client = await open(gateway, requests(3));
    let received = '';
    client.on('data', (bytes: Buffer) => {
      received += bytes.toString();
    });
    while (!received.includes('</2>')) await once(client, 'data');
    expect(received.match(/<.*?>/g)).toEqual(['</0>', '</1>', '</2>']);
    expect(glance.connections).toBe(1);
  });

  it('disconnects a client that pipelines too many requests', async () => {
    const { glance, gateway } = await start({});
    const client = await open(gateway, requests(1000));
    await closed(client);
    expect(glance.requests.length).toBeLessThanOrEqual(1);
  });
});

describe('connection floods', () => {
  const request = (line: string, token: string, more = ''): string =>
    `${line} HTTP/1.1\r\nHost: g\r\nX-Auth-Token: ${token}\r\n${more}\r\n`;

  it.each<[string, (n: number) => string]>([
    ['nothing', () => ''],
    ['the same invalid token', () => request('GET /v2/images', 'wrong')],
    ['different invalid tokens', (n) => request('GET /v2/images', `wrong-${n}`)],
    ['pipelined requests', (n) => request('GET /v2/images', `wrong-${n}`).repeat(8)],
    ['slow download requests from one user', () => request('GET /v2/slow', 'good-other')],
    ['slow download requests with many tokens', (n) => request('GET /v2/slow', `good-${n}`)],
    ['slow uploads', () => request('PUT /v2/slow', 'good-other', 'Content-Length: 99\r\n')],
    ['one valid request and then stay idle', (n) => request('GET /v2/images', `good-${n}`)],
  ])('still serves Nova during a flood of connections that send %s', async (_, textOf) => {
    const clock = createVirtualClock();
    let hasNovaRequested = false;
    const { glance, gateway } = await start({ maxConnections: 8, clock, requestMs: 4000 }, (requested) => {
      if (requested.headers['x-auth-token'] === 'good') hasNovaRequested = true;
      if (requested.method === 'GET') respondAsGlance(requested);
    });
    for (let n = 0; n < 40; n += 1) await open(gateway, textOf(n));
    const nova = await open(gateway, request('GET /v2/images', 'good'));
    const answer = once(nova, 'data');
    for (let n = 0; n < 40; n += 1) await open(gateway, textOf(40 + n));
    while (!hasNovaRequested) {
      await clock.advance(250);
      await query(glance.url, '/'); // keeps virtual time from outrunning real network I/O
    }
    expect(String(await answer)).toMatch(/^HTTP\/1.1 200/);
  });
});
