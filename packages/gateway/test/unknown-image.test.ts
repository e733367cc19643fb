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

describe('downloads of an unsigned image', () => {
  it('serves the image from Glance, rate limited and without caching it, if the seeders decline to sign it', async () => {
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

  it('serves the image from the cluster if a seeder signs it on request', async () => {
    const { glance, gateway } = await start(asGlance, { download: { retryMs: 5 } });
    gateway.images.onAwaitSignature = async () => {
      gateway.images.onOpen = async (_, options) => openBytes(bytes, options);
    };
    expect((await query(gateway.url, FILE)).body.equals(bytes)).toBe(true);
    expect(rangesOf(glance)).toEqual([]);
    expect(gateway.served).toMatchObject([{ served: 'quarry', reason: undefined }]);
  });

  it('relays the response unchanged if a proxy uses an unknown encoding', async () => {
    const { gateway } = await start(
      withData((request) => reply(request, '200 OK', [['Content-Encoding', 'compress']], bytes)),
    );
    const answer = await query(gateway.url, FILE);
    expect(answer).toMatchObject({ status: 200, headers: { 'content-encoding': 'compress' } });
    expect(answer.body.equals(bytes)).toBe(true);
    await until(() => gateway.images.origin.held === 0);
    expect(gateway.images.origin.takenBytes).toBe(bytes.length);
  });

  it('serves a range request from Glance without asking the seeders to sign the image', async () => {
    const { gateway } = await start();
    const answer = await query(gateway.url, FILE, { headers: { Range: 'bytes=5-50000' } });
    expect(answer).toMatchObject({ status: 206, isWhole: true });
    expect(answer.body.equals(bytes.subarray(5, 50_001))).toBe(true);
    expect(gateway.images.awaited).toEqual([]);
  });

  it('switches to the cluster if a seeder signs the image while the download waits for a Glance read slot', async () => {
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

  it('relays data from Glance no faster than the rate limit allows', async () => {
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
  ])("relays Glance's %s response (%s) to the client", async (status, type, body) => {
    const { gateway } = await start(withData((request) => reply(request, status, [['Content-Type', type]], body)));
    const answer = await query(gateway.url, FILE);
    expect(`${answer.status} ${answer.statusMessage} ${answer.headers['content-type']}`).toBe(`${status} ${type}`);
    expect(answer.body.toString()).toBe(body);
    const message = `Glance returned HTTP ${answer.status}`;
    expect(gateway.downloads.history()).toMatchObject([{ result: 'failed-early', message }]);
    expect(gateway.images.origin.held).toBe(0);
    expect(gateway.served).toEqual([]);
  });

  it('returns a plain-text 503 if Glance disconnects before the first byte', async () => {
    const { gateway } = await start(withData(({ socket }) => void socket.resetAndDestroy()));
    const answer = await query(gateway.url, FILE);
    expect(answer).toMatchObject({ status: 503, isWhole: true });
    expect(answer.headers['content-type']).toMatch(/^text\/plain/);
    expect(gateway.images.origin.held).toBe(0);
  });

  it.each([
    ['truncates', (socket: WireRequest['socket']) => void socket.end()],
    ['resets', (socket: WireRequest['socket']) => void socket.resetAndDestroy()],
  ])('resumes at the exact byte offset when Glance %s the body', async (_, then) => {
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

  it('resumes the download after a Glance outage that is shorter than the stall timeout', async () => {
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

  it('aborts the download if Glance stalls mid-body for the entire idle timeout', async () => {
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
    await until(() => gateway.images.origin.takenBytes === 2 * 100_000); // including the bytes in flight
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

  it('stops reading from Glance when the client disconnects', async () => {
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
