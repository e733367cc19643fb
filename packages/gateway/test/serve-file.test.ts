import { Readable } from 'node:stream';
import { createVirtualClock } from '@quarry/runtime';
import { describe, expect, it } from 'vitest';
import { FILE, bytes, image, start, asGlance, noGrant, never, fail, until } from './support/file-gateway.ts';
import type { OpenOptions } from './support/file-gateway.ts';
import { ID } from './support/glance-images.ts';
import { openBroken, openBytes } from './support/memory-images.ts';
import { reply } from './support/scripted-glance.ts';
import { query } from './support/start-gateway.ts';

describe('downloads of a cached image', () => {
  it('serves a cached image with the headers that Glance would send, without reading data from Glance', async () => {
    const { glance, gateway } = await start();
    gateway.images.onOpen = async (_, options) => openBytes(bytes, options);
    const answer = await query(gateway.url, FILE, { headers: { 'X-Auth-Token': 'secret' } });
    expect(answer.body.equals(bytes)).toBe(true);
    expect(answer.status).toBe(200);
    const names = answer.rawHeaders.filter((_, index) => index % 2 === 0);
    expect(names.slice(0, 5)).toEqual([
      'Content-Type',
      'Content-Md5',
      'Content-Length',
      'X-Openstack-Request-Id',
      'Date',
    ]);
    expect(answer.headers['content-type']).toBe('application/octet-stream');
    expect(glance.requests.map(({ target, headers }) => `${target} ${headers['range']}`)).toEqual([
      `/v2/images/${ID} undefined`,
      `${FILE} bytes=${bytes.length}-`,
    ]);
    expect(gateway.served).toMatchObject([
      { status: 200, served: 'quarry', sentBytes: bytes.length, reason: undefined },
    ]);
  });

  it('does not free buffers that belong to the node, which might reuse them', async () => {
    const { gateway } = await start();
    const buffer = Uint8Array.from(bytes);
    gateway.images.onOpen = async () => ({ bytes: Readable.from([buffer]) });
    expect((await query(gateway.url, FILE)).body.equals(bytes)).toBe(true);
    await until(() => gateway.served.length > 0);
    expect(buffer).toHaveLength(bytes.length);
  });

  it('serves a range request with a partial response', async () => {
    const { gateway } = await start();
    gateway.images.onOpen = async (_, options) => openBytes(bytes, options);
    const answer = await query(gateway.url, FILE, { headers: { Range: 'bytes=1000-70000' } });
    expect(answer).toMatchObject({ status: 206, headers: { 'content-range': 'bytes 1000-70000/300001' } });
    expect(answer.body.equals(bytes.subarray(1000, 70_001))).toBe(true);
    expect(gateway.images.opened).toMatchObject([{ offset: 1000, length: 69_001 }]);
  });

  it("passes all of the image's Glance metadata to the image service", async () => {
    const { gateway } = await start();
    gateway.images.onOpen = async (_, options) => openBytes(bytes, options);
    await query(gateway.url, FILE, { headers: { 'X-Auth-Token': 'secret' } });
    expect(gateway.images.opened[0]?.image).toEqual({
      ref: ID,
      dedupScope: 'project:0123456789abcdef0123456789abcdef',
      baseImage: '99999999-8888-7777-6666-555555555555',
      instance: '11111111-2222-3333-4444-555555555555',
      name: 'vm-shelved',
      imageBytes: bytes.length,
      hash: { algorithm: 'sha512', value: image.metadata['os_hash_value'] },
      diskFormat: 'raw',
      isSigned: false,
      isOfUser: true,
    });
  });

  it('identifies the client in the audit log without recording its tokens', async () => {
    const { gateway } = await start();
    gateway.images.onOpen = async (_, options) => openBytes(bytes, options);
    const headers = {
      'X-Auth-Token': 'SECRET-1',
      'X-Service-Token': 'SECRET-2',
      'X-OpenStack-Request-ID': 'req-nova',
      'User-Agent': 'python-glanceclient',
    };
    await query(gateway.url, FILE, { headers });
    expect(gateway.served).toMatchObject([
      {
        requestId: 'req-nova',
        userAgent: 'python-glanceclient',
        image: ID,
        dedupScope: 'project:0123456789abcdef0123456789abcdef',
        method: 'GET',
        status: 200,
        bytesBySource: { local: bytes.length, origin: 0 },
      },
    ]);
    expect(gateway.served[0]?.client).toMatch(/^127\.0\.0\.1:\d+$/);
    expect(JSON.stringify([gateway.served, gateway.log])).not.toContain('SECRET');
    expect(gateway.answered).toEqual([{ route: 'file-get', status: 200 }]);
  });

  it('authorizes every download with both tokens and never caches the result', async () => {
    const { glance, gateway } = await start();
    gateway.images.onOpen = async (_, options) => openBytes(bytes, options);
    const headers = { 'X-Auth-Token': 'user', 'X-Service-Token': 'service', Accept: '*/*' };
    for (let i = 0; i < 2; i += 1) await query(gateway.url, FILE, { headers });
    expect(glance.requests.length).toBe(4);
    for (const request of glance.requests)
      expect(request.headers).toMatchObject({ 'x-auth-token': 'user', 'x-service-token': 'service' });
  });

  it.each(['401 Unauthorized', '403 Forbidden', '404 Not Found'])(
    'relays a %s from the authorization probe instead of serving the image',
    async (status) => {
      const { gateway } = await start((request) => {
        if (!request.target.endsWith('/file')) return asGlance(request);
        reply(
          request,
          status,
          [
            ['Content-Type', 'text/html'],
            ['Www-Authenticate', 'Keystone'],
          ],
          'no',
        );
      });
      gateway.images.onOpen = async (_, options) => openBytes(bytes, options);
      const answer = await query(gateway.url, FILE);
      expect(`${answer.status} ${answer.statusMessage}`).toBe(status);
      expect(answer.headers['www-authenticate']).toBe('Keystone');
      expect(answer.body.toString()).toBe('no');
      expect([gateway.images.opened, gateway.served]).toEqual([[], []]);
    },
  );

  it.each([
    ['is not visible to the caller', { status: 404 }],
    ['is deactivated', { metadata: { status: 'deactivated' } }],
    ['has no hash', { metadata: { os_hash_value: null } }],
    ['has an unsupported hash algorithm', { metadata: { os_hash_algo: 'sha3_512' } }],
    ['metadata has a different ID', { metadata: { id: '00000000-0000-4000-8000-000000000000' } }],
    ['is empty', { metadata: { size: 0 } }],
  ])(
    'forwards the download to Glance if the image %s',
    async (_, { status, metadata }: { status?: number; metadata?: object }) => {
      const { glance, gateway } = await start((request) => {
        if (request.target.endsWith('/file'))
          return reply(request, '418 Own Words', [['Content-Type', 'text/html']], 'x');
        const body = JSON.stringify({ ...image.metadata, ...metadata });
        reply(request, `${status ?? 200} So`, [['Content-Type', 'application/json']], body);
      });
      const answer = await query(gateway.url, FILE);
      expect(answer.status).toBe(418);
      expect(glance.requests.length).toBe(2);
      expect(gateway.images.opened).toEqual([]);
    },
  );

  it.each([{ Range: 'bytes=0-1,4-5' }, { Range: 'bytes=300001-' }, { 'Content-Range': 'bytes 0-9/*' }])(
    'forwards the download to Glance if the request has %j',
    async (headers) => {
      const { glance, gateway } = await start();
      const straight = await query(glance.url, FILE, { headers });
      const through = await query(gateway.url, FILE, { headers });
      expect({ ...through, rawHeaders: [], headers: {} }).toEqual({ ...straight, rawHeaders: [], headers: {} });
      expect(gateway.images.opened).toEqual([]);
    },
  );

  it('forwards the download to Glance if the authorization probe returns something other than an image', async () => {
    const { gateway } = await start((request) => {
      if (request.target.endsWith('/file')) return reply(request, '200 OK', [['Content-Type', 'x']], bytes);
      asGlance(request);
    });
    const answer = await query(gateway.url, FILE);
    expect(answer.body.equals(bytes)).toBe(true);
    expect(gateway.images.opened).toEqual([]);
    expect(gateway.served).toMatchObject([{ served: 'passed', reason: 'unclear-probe', sentBytes: bytes.length }]);
    expect(gateway.images.origin).toEqual({ held: 0, takenBytes: bytes.length });
  });

  it('returns a plain-text 503, which Nova retries, when Glance is unreachable', async () => {
    const { glance, gateway } = await start();
    await glance.close();
    const answer = await query(gateway.url, FILE);
    expect(answer.status).toBe(503);
    expect(gateway.served).toEqual([]);
    expect(gateway.downloads.history()).toMatchObject([
      {
        result: 'failed-early',
        error: 'GATEWAY_GLANCE_UNREACHABLE',
        message: expect.stringContaining('connection refused'),
      },
    ]);
    expect(answer.headers['content-type']).toMatch(/^text\/plain/);
  });

  it.each([
    ['cannot be opened', fail],
    ['fails on the first byte', async (o: OpenOptions) => openBroken(bytes, o, o.offset, fail)],
    ['ends without any data', async (o: OpenOptions) => openBytes(bytes, { ...o, length: 0 })],
  ] as const)('serves the entire image from Glance if the read from the cluster %s', async (_, onOpen) => {
    const { gateway } = await start(asGlance, { download: { retryMs: 10_000 } });
    gateway.images.onOpen = (_image, options) => onOpen(options);
    const answer = await query(gateway.url, FILE);
    expect(answer).toMatchObject({ status: 200, isWhole: true });
    expect(answer.body.equals(bytes)).toBe(true);
    expect(gateway.served).toMatchObject([{ served: 'passed' }]);
    expect(gateway.images.origin.held).toBe(0);
  });

  it.each([5_000, 30_000])(
    'serves the image from Glance if the cluster makes no progress for %d ms',
    async (waitsMs) => {
      const clock = createVirtualClock();
      const { gateway } = await start(asGlance, { clock, download: { stallMs: waitsMs } });
      let isGivenUp = false;
      gateway.images.onOpen = (_, { signal }) =>
        new Promise((_resolve, reject) => {
          signal.addEventListener('abort', () => {
            isGivenUp = true;
            reject(signal.reason);
          });
        });
      const answered = query(gateway.url, FILE);
      await until(() => gateway.images.opened.length > 0);
      await clock.advance(waitsMs - 1);
      expect(gateway.images.origin.held).toBe(0);
      await clock.advance(251);
      expect((await answered).body.equals(bytes)).toBe(true);
      await until(() => isGivenUp);
    },
  );
});

describe('gateway shutdown', () => {
  it('lets a download finish within the grace period, and serves other requests until then', async () => {
    const { gateway } = await start();
    let resume: () => void = noGrant;
    gateway.images.onOpen = async (_, options) =>
      openBroken(
        bytes,
        options,
        131_072,
        () => new Promise((_resolve, reject) => (resume = () => reject(new Error('x')))),
      );
    const answered = query(gateway.url, FILE);
    await until(() => resume !== noGrant);
    const closed = gateway.gateway.close({ graceMs: 60_000 });
    expect((await query(gateway.url, `/v2/images/${ID}`)).status).toBe(200);
    resume();
    expect((await answered).body.equals(bytes)).toBe(true);
    await closed;
    await expect(query(gateway.url, '/v2/images')).rejects.toMatchObject({ code: 'ECONNREFUSED' });
  });

  it('aborts downloads that are still running when the grace period ends', async () => {
    const clock = createVirtualClock();
    const { gateway } = await start(asGlance, { clock });
    gateway.images.onOpen = async (_, options) => openBroken(bytes, options, 131_072, never);
    const answered = query(gateway.url, FILE);
    await until(() => gateway.images.opened.length > 0);
    const closed = gateway.gateway.close({ graceMs: 1_000 });
    await clock.advance(1_000);
    await closed;
    expect((await answered.catch(() => ({ isWhole: false }))).isWhole).toBe(false);
    await expect(gateway.gateway.listen({ host: '127.0.0.1', port: 0 })).rejects.toMatchObject({
      code: 'GATEWAY_CLOSED',
    });
  });
});
