// Tests the gateway with a real Glance and Keystone. Every response must match Glance's, whether Quarry serves the data
// or proxies it.
import { createHash, randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { mkdtemp, rm, truncate } from 'node:fs/promises';
import { createServer, type AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { openSpool } from '@quarry/gateway';
import { relay, until } from '@quarry/rig';
import { startCloud, type Cloud } from '@quarry/rig/openstack';
import { silentLogger, systemClock } from '@quarry/runtime';
import { afterAll, afterEach, beforeAll, expect, onTestFinished, test } from 'vitest';
import { createUpstream } from '../../packages/gateway/src/glance/upstream.ts';
import { createThrottle } from '../../packages/gateway/src/glance/throttle.ts';
import { gatewayDefaults } from '../../packages/gateway/src/options.ts';
import { tokenExpires } from '../../packages/gateway/src/token-expiry.ts';
import { patternBytes } from '../../packages/gateway/test/support/glance-images.ts';
import { openBytes } from '../../packages/gateway/test/support/memory-images.ts';
import {
  query,
  requestRaw,
  startGateway,
  type TestGateway,
} from '../../packages/gateway/test/support/start-gateway.ts';
import { describeWithOpenStack } from '../openstack/describe-with-openstack.ts';

const MIB = 2 ** 20;
const bytes = patternBytes(300_001);

describeWithOpenStack('the gateway in front of a real Glance', () => {
  let dir: string;
  let cloud: Cloud;
  let gateway: TestGateway;
  /** The `active` image belongs to alice. */
  let ids: Readonly<Record<'active' | 'queued' | 'deactivated' | 'lost', string>>;

  beforeAll(async () => {
    dir = await mkdtemp(join(tmpdir(), 'quarry-gateway-'));
    cloud = await startCloud({ dir });
    const alice = cloud.as(cloud.alice);
    const make = async (more: object = { bytes }): Promise<string> =>
      (await alice.createImage({ name: 'granite', diskFormat: 'raw', more: { visibility: 'private' }, ...more })).id;
    ids = { active: await make(), queued: await make({}), deactivated: await make(), lost: await make() };
    await alice.deactivate(ids.deactivated);
    await rm(join(cloud.glance.imagesDir, ids.lost));
    gateway = await startGateway(cloud.glance.url);
  });

  afterAll(async () => {
    await gateway?.close();
    await cloud?.stop();
    await rm(dir, { recursive: true, force: true });
  });

  afterEach(() => {
    gateway.images.onOpen = async () => undefined;
  });

  const glancePort = (): number => Number(new URL(cloud.glance.url).port);

  /**
   * Sends the same request to Glance and the gateway. Returns both responses, without the parts that vary per request.
   */
  async function requestBoth(request: string): Promise<{ readonly glance: string; readonly quarry: string }> {
    const text = `${request}\r\nHost: glance.example:9292\r\nUser-Agent: python-glanceclient\r\nAccept-Encoding: gzip, deflate\r\nConnection: close\r\n`;
    const send = async (port: number): Promise<string> => {
      const response = (await requestRaw(port, `${text}\r\n`))
        .replaceAll(/req-[0-9a-f-]{36}/g, 'req-ID')
        .replace(/Transfer-Encoding: chunked\r\n\r\n0\r\n\r\n$/, '\r\n'); // uWSGI ends an empty body by closing
      const end = response.indexOf('\r\n\r\n') + 4;
      // The gateway adds a Date header, which uWSGI omits, and sets its own Connection header.
      const head = response
        .slice(0, end)
        .replaceAll(/^[\w-]+:/gm, (name) => name.toLowerCase())
        .replaceAll(/^(date|connection): .*\r\n/gm, '');
      const body = Buffer.from(response.slice(end), 'latin1');
      return head + (body.length < 4_000 ? body.toString() : createHash('sha256').update(body).digest('hex'));
    };
    return { glance: await send(glancePort()), quarry: await send(gateway.port) };
  }

  const requests = (): Readonly<Record<string, string>> => {
    const token = `X-Auth-Token: ${cloud.alice.token}`;
    const file = `GET /v2/images/${ids.active}/file HTTP/1.1\r\n${token}`;
    const get = (path: string): string => `GET ${path} HTTP/1.1\r\n${token}`;
    return {
      'the version list at the root': 'GET / HTTP/1.1',
      'the version list at /versions': 'GET /versions HTTP/1.1',
      'a redirect': get('/v2'),
      'the health check': 'GET /healthcheck HTTP/1.1',
      'an unknown path': get('/v2/'),
      'image metadata': get(`/v2/images/${ids.active}`),
      'an image list': get('/v2/images?limit=2&sort_key=name'),
      'a schema': get('/v2/schemas/image'),
      'metadata of an unknown image': get(`/v2/images/${randomUUID()}`),
      'data of an unknown image': get(`/v2/images/${randomUUID()}/file`),
      'data for a name that is not an ID': get('/v2/images/foo/file'),
      'an uppercase ID': get(`/v2/images/${ids.active.toUpperCase()}/file`),
      'image data': file,
      'image data with preferred stores': get(`/v2/images/${ids.active}/file?prefer=file`),
      'image data without a token': `GET /v2/images/${ids.active}/file HTTP/1.1`,
      'image data with an invalid token': `GET /v2/images/${ids.active}/file HTTP/1.1\r\nX-Auth-Token: nonsense`,
      'image data of another project': `GET /v2/images/${ids.active}/file HTTP/1.1\r\nX-Auth-Token: ${cloud.bob.token}`,
      'image data for an administrator': `GET /v2/images/${ids.active}/file HTTP/1.1\r\nX-Auth-Token: ${cloud.nova.token}`,
      'a range at the start': `${file}\r\nRange: bytes=0-99`,
      'a range in the middle': `${file}\r\nRange: bytes=1000-200000`,
      'an open-ended range': `${file}\r\nRange: bytes=299000-`,
      'a range that extends past the end': `${file}\r\nRange: bytes=299000-999999`,
      'a suffix range': `${file}\r\nRange: bytes=-77`,
      'a suffix range larger than the image': `${file}\r\nRange: bytes=-999999`,
      'a range that covers the entire image': `${file}\r\nRange: bytes=0-300000`,
      'a range that starts past the end': `${file}\r\nRange: bytes=300001-`,
      'a reversed range': `${file}\r\nRange: bytes=9-5`,
      'an empty suffix range': `${file}\r\nRange: bytes=-0`,
      'a range with an unknown unit': `${file}\r\nRange: lines=0-5`,
      'two ranges': `${file}\r\nRange: bytes=0-5,10-15`,
      'a range with spaces': `${file}\r\nRange: bytes = 0 - 5`,
      'a legacy Content-Range request': `${file}\r\nContent-Range: bytes 0-9/*`,
      'HEAD for image data': `HEAD /v2/images/${ids.active}/file HTTP/1.1\r\n${token}`,
      'HEAD for image metadata': `HEAD /v2/images/${ids.active} HTTP/1.1\r\n${token}`,
      'an unsupported method': `DELETE /v2/images/${ids.active}/file HTTP/1.1\r\n${token}`,
      'an error as JSON': `GET /v2/images/foo HTTP/1.1\r\n${token}\r\nAccept: application/json`,
      'an image without data': get(`/v2/images/${ids.queued}/file`),
      'an image whose data is lost': get(`/v2/images/${ids.lost}/file`),
      'a deactivated image for its owner': get(`/v2/images/${ids.deactivated}/file`),
      'a deactivated image for an administrator': `GET /v2/images/${ids.deactivated}/file HTTP/1.1\r\nX-Auth-Token: ${cloud.nova.token}`,
    };
  };

  test('returns the same response as Glance for every proxied request', async () => {
    for (const [what, request] of Object.entries(requests())) {
      const { glance, quarry } = await requestBoth(request);
      expect.soft({ what, response: quarry }).toEqual({ what, response: glance });
    }
  });

  test("returns responses identical to Glance's when it serves the data itself", async () => {
    gateway.images.onOpen = async (_, options) => openBytes(bytes, options);
    gateway.served.length = 0;
    for (const [what, request] of Object.entries(requests())) {
      // Glance returns 204 for this request, but Quarry can still serve the data that Glance has lost.
      if (what === 'an image whose data is lost') continue;
      const { glance, quarry } = await requestBoth(request);
      expect.soft({ what, response: quarry }).toEqual({ what, response: glance });
    }
    const own = gateway.served.filter(({ served }) => served === 'quarry');
    expect(own.length).toBe(10); // the other requests are proxied to Glance
    expect(gateway.served.filter(({ served }) => served === 'interrupted')).toEqual([]);
  });

  test('never writes a token to the log or the audit records', () => {
    const logged = JSON.stringify([gateway.log, gateway.served]);
    for (const { token } of [cloud.alice, cloud.bob, cloud.nova]) expect(logged).not.toContain(token);
  });

  test("looks up a token's expiry time in Keystone on behalf of its owner", async () => {
    const slept: number[] = [];
    const clock = { ...systemClock, sleep: async (ms: number) => void slept.push(ms) };
    const upstream = createUpstream({ clock: systemClock }, { url: cloud.glance.url });
    const headers = ['X-Auth-Token', cloud.alice.token, 'X-Service-Token', cloud.nova.token];
    await tokenExpires(
      { clock, upstream, throttle: createThrottle(clock, upstream), tuning: gatewayDefaults },
      headers,
      new AbortController(),
    );
    upstream.close();
    expect(slept[0]).toBe(gatewayDefaults.reserveAfterMs);
    expect(slept[1]).toBeGreaterThan(0);
  });

  test("completes a download from Glance that is queued for longer than its token's lifetime and uWSGI's timeout", async () => {
    const large = patternBytes(48 * MIB);
    const { id } = await cloud.as(cloud.alice).createImage({ name: 'large', diskFormat: 'raw', bytes: large });
    let hasExpired = false;
    await using proxy = createServer((client) => {
      if (hasExpired) return void client.resume().end('HTTP/1.1 401 Unauthorized\r\nContent-Length: 0\r\n\r\n');
      relay(client, glancePort());
    });
    await once(proxy.listen(0, '127.0.0.1'), 'listening');
    const limits = { fileBytes: MIB, maxBytes: Infinity, minFree: 0, reserveBytes: 0 };
    const overflow = await openSpool({ logger: silentLogger }, { directory: join(dir, 'spool'), ...limits });
    const options = { overflow, reserveAfterMs: 0, reserveBeforeMs: Infinity };
    const waiting = await startGateway(`http://127.0.0.1:${(proxy.address() as AddressInfo).port}`, options);
    waiting.images.onOriginRead = async () => {
      // At 1 MiB/s, spooling this much data takes longer than the 10 s timeout of Glance's worker.
      await until(() => overflow.usedBytes > 12 * MIB);
      hasExpired = true;
      return { take: async () => {}, release() {} };
    };
    const headers = { 'x-auth-token': cloud.alice.token };
    onTestFinished(() => waiting.close());
    const response = await query(waiting.url, `/v2/images/${id}/file`, { headers });
    expect([response.isWhole, response.body.equals(large)]).toEqual([true, true]);
    await until(() => overflow.usedBytes === 0);
  });

  test('aborts the download instead of padding it if the image is truncated in the Glance store', async () => {
    const alice = cloud.as(cloud.alice);
    const { id } = await alice.createImage({ name: 'interrupted', diskFormat: 'raw', bytes });
    await truncate(join(cloud.glance.imagesDir, id), 100_000);
    const impatient = await startGateway(cloud.glance.url, {
      stallMs: 3000,
      download: { idleTimeoutMs: 20_000 },
    });
    try {
      const response = await requestRaw(
        impatient.port,
        `GET /v2/images/${id}/file HTTP/1.1\r\nHost: g\r\nX-Auth-Token: ${cloud.alice.token}\r\n\r\n`,
      );
      const body = Buffer.from(response.slice(response.indexOf('\r\n\r\n') + 4), 'latin1');
      expect(response).toMatch(/^HTTP\/1.1 200 OK\r\n/);
      expect(response).toContain(`Content-Length: ${bytes.length}\r\n`);
      expect(body.equals(bytes.subarray(0, 100_000))).toBe(true);
      expect(impatient.served).toMatchObject([{ served: 'interrupted', sentBytes: 100_000 }]);
      expect(impatient.images.taken).toEqual([]);
    } finally {
      await impatient.close();
    }
  });
});
