import { once } from 'node:events';
import { connect } from 'node:net';
import { createVirtualClock } from '@quarry/runtime';
import { describe, expect, it } from 'vitest';
import { FILE, bytes, start, asGlance, withData, head, rangesOf, noGrant, until } from './support/file-gateway.ts';
import { ID } from './support/glance-images.ts';
import { openBytes } from './support/memory-images.ts';
import { reply } from './support/scripted-glance.ts';
import type { WireRequest } from './support/scripted-glance.ts';
import { query } from './support/start-gateway.ts';

describe('an image that no seeder has signed', () => {
  it('is passed on from Glance within the limit after the seeders have refused, and is not stored', async () => {
    const { gateway } = await start();
    const answer = await query(gateway.url, FILE);
    expect(answer.body.equals(bytes)).toBe(true);
    expect(gateway.images.awaited).toMatchObject([{ ref: ID }]);
    expect(gateway.images.taken).toEqual([]);
    expect(gateway.images.origin).toEqual({ held: 0, takenBytes: bytes.length });
    expect(gateway.served).toMatchObject([
      { served: 'passed', reason: 'SWARM_NOT_SIGNED', bytesBySource: { origin: bytes.length } },
    ]);
  });

  it('comes from the cluster when a seeder signs it on request', async () => {
    const { glance, gateway } = await start(asGlance, { download: { retryMs: 5 } });
    gateway.images.onAwaitSignature = async () => {
      gateway.images.onOpen = async (_, options) => openBytes(bytes, options);
    };
    expect((await query(gateway.url, FILE)).body.equals(bytes)).toBe(true);
    expect(rangesOf(glance)).toEqual([]);
    expect(gateway.served).toMatchObject([{ served: 'quarry', reason: undefined }]);
  });

  it('is passed on as it comes if a proxy uses an unknown encoding', async () => {
    const { gateway } = await start(
      withData((request) => reply(request, '200 OK', [['Content-Encoding', 'compress']], bytes)),
    );
    const answer = await query(gateway.url, FILE);
    expect(answer).toMatchObject({ status: 200, headers: { 'content-encoding': 'compress' } });
    expect(answer.body.equals(bytes)).toBe(true);
    await until(() => gateway.images.origin.held === 0);
    expect(gateway.images.origin.takenBytes).toBe(bytes.length);
  });

  it('is passed on in part, without a request to the seeders', async () => {
    const { gateway } = await start();
    const answer = await query(gateway.url, FILE, { headers: { Range: 'bytes=5-50000' } });
    expect(answer).toMatchObject({ status: 206, isWhole: true });
    expect(answer.body.equals(bytes.subarray(5, 50_001))).toBe(true);
    expect(gateway.images.awaited).toEqual([]);
  });

  it('waits for the budget, and takes what a seeder has signed meanwhile', async () => {
    const { glance, gateway } = await start(asGlance, { download: { retryMs: 5 } });
    let isReleased = false;
    let grant: () => void = () => {};
    gateway.images.onOriginRead = () =>
      new Promise((resolve) => {
        grant = () => resolve({ take: async () => {}, release: () => void (isReleased = true) });
      });
    gateway.images.onOpen = async (_, options) =>
      gateway.images.opened.length < 4 ? undefined : openBytes(bytes, options);
    const answer = await query(gateway.url, FILE);
    expect(answer.body.equals(bytes)).toBe(true);
    expect(rangesOf(glance)).toEqual([]);
    expect(gateway.served).toMatchObject([{ served: 'quarry' }]);
    grant(); // a slot that is granted too late must be released
    await until(() => isReleased);
  });

  it('is passed on no faster than the budget lets it', async () => {
    const { gateway } = await start();
    let grant: () => void = noGrant;
    gateway.images.onOriginRead = async () => ({
      take: () =>
        new Promise((resolve) => {
          grant = resolve;
        }),
      release: () => {},
    });
    let received = 0;
    const socket = connect(gateway.port, '127.0.0.1');
    socket.on('data', (block: Buffer) => {
      received += block.length;
    });
    socket.write(`GET ${FILE} HTTP/1.1\r\nHost: g\r\nConnection: close\r\n\r\n`);
    for (let seen = 0; received < bytes.length; seen = received) {
      await until(() => grant !== noGrant);
      const now = grant;
      grant = noGrant;
      now();
      await until(() => received > seen);
    }
    await once(socket, 'close');
  });

  it.each([
    ['503 Service Unavailable', 'text/html', '<html>busy</html>'],
    ['503 Service Unavailable', 'application/json', '{"code":"503"}'],
    ['204 No Content', 'text/html', ''],
    ['500 Internal Server Error', 'text/plain', ''],
  ])('brings the client Glance’s own %s (%s)', async (status, type, body) => {
    const { gateway } = await start(withData((request) => reply(request, status, [['Content-Type', type]], body)));
    const answer = await query(gateway.url, FILE);
    expect(`${answer.status} ${answer.statusMessage} ${answer.headers['content-type']}`).toBe(`${status} ${type}`);
    expect(answer.body.toString()).toBe(body);
    const message = `Glance answered HTTP ${answer.status}`;
    expect(gateway.downloads.records()).toMatchObject([{ result: 'failed-early', message }]);
    expect(gateway.images.origin.held).toBe(0);
    expect(gateway.served).toEqual([]);
  });

  it('makes a 503 in words where Glance breaks off before the first byte', async () => {
    const { gateway } = await start(withData(({ socket }) => void socket.resetAndDestroy()));
    const answer = await query(gateway.url, FILE);
    expect(answer).toMatchObject({ status: 503, isWhole: true });
    expect(answer.headers['content-type']).toMatch(/^text\/plain/);
    expect(gateway.images.origin.held).toBe(0);
  });

  it.each([
    ['truncates', (socket: WireRequest['socket']) => void socket.end()],
    ['resets', (socket: WireRequest['socket']) => void socket.resetAndDestroy()],
  ])('goes on at the very byte where Glance %s the body', async (_, then) => {
    const { glance, gateway } = await start(
      withData((request, n) => {
        if (n > 0) return asGlance(request);
        head(request);
        request.socket.write(bytes.subarray(0, 100_000), () => then(request.socket));
      }),
      { download: { retryMs: 5 } },
    );
    const answer = await query(gateway.url, FILE);
    expect(answer).toMatchObject({ status: 200, isWhole: true });
    expect(answer.body.equals(bytes)).toBe(true);
    expect(rangesOf(glance)[0]).toBeUndefined();
    expect(rangesOf(glance)[1]).toMatch(/^bytes=\d+-300000$/);
  });

  it('goes on when Glance is back, where it was gone for less than the stall time', async () => {
    const { glance, gateway } = await start(
      withData((request, n) => {
        if (n === 0) {
          head(request);
          return void request.socket.write(bytes.subarray(0, 100_000), () => request.socket.resetAndDestroy());
        }
        if (n < 4) return reply(request, '503 Service Unavailable', [['Content-Type', 'text/plain']], 'busy');
        asGlance(request);
      }),
      { download: { retryMs: 5 } },
    );
    expect((await query(gateway.url, FILE)).body.equals(bytes)).toBe(true);
    expect(rangesOf(glance).length).toBe(5);
    expect(gateway.images.origin.held).toBe(0);
  });

  it('is cut where Glance hangs in the body for long', async () => {
    const clock = createVirtualClock();
    const { gateway } = await start(
      withData((request, n) => {
        if (n > 0) return;
        head(request);
        request.socket.write(bytes.subarray(0, 100_000));
      }),
      { clock, download: { idleTimeoutMs: 20_000 } },
    );
    const answered = query(gateway.url, FILE);
    await until(() => gateway.images.origin.takenBytes === 100_000);
    for (let i = 0; i < 21; i += 1) {
      expect(gateway.served.length === 0 || i === 20).toBe(true);
      await clock.advance(1_000);
      for (let turn = 0; turn < 20; turn += 1) await new Promise((resolve) => setImmediate(resolve));
    }
    const answer = await answered;
    expect(answer.isWhole).toBe(false);
    expect(bytes.subarray(0, 100_000).equals(answer.body)).toBe(true);
    expect(gateway.served).toMatchObject([{ served: 'interrupted' }]);
    expect(gateway.images.origin.held).toBe(0);
  });

  it('ends its read of Glance when the client leaves', async () => {
    const { gateway } = await start(
      withData((request) => {
        head(request);
        request.socket.write(bytes.subarray(0, 100_000));
      }),
    );
    const socket = connect(gateway.port, '127.0.0.1');
    socket.write(`GET ${FILE} HTTP/1.1\r\nHost: g\r\n\r\n`);
    await once(socket, 'data');
    socket.destroy();
    await until(() => gateway.images.origin.held === 0);
  });
});
