import { createHash } from 'node:crypto';
import { once } from 'node:events';
import http from 'node:http';
import { imageRef } from '@quarry/content';
import { createVirtualClock } from '@quarry/runtime';
import { afterEach, describe, expect, test, vi } from 'vitest';
import { takes } from './support/upload-glance.ts';
import { blocks, startUploadGateway, type UploadGateway } from './support/upload-gateway.ts';

const MIB = 2 ** 20;

let running: UploadGateway;

async function open(options: Parameters<typeof startUploadGateway>[0] = {}): Promise<UploadGateway> {
  running = await startUploadGateway(options);
  return running;
}

afterEach(() => running.close());

describe('image upload', () => {
  test('forwards an upload to Glance, and publishes it in the cache once Glance reports the same size', async () => {
    const { glance, images, uploaded, put } = await open();
    const base = '9a4d0f8e-0d53-4a86-8d1e-6a1f4a2f9b77';
    const { id } = glance.add({ base_image_ref: base, instance_uuid: 'i-1' });
    const answer = await put(id, 5 * MIB + 7, { 'X-Auth-Token': 'secret', 'x-openstack-image-size': '77' });
    expect([answer.status, answer.headers['x-openstack-request-id']]).toEqual([204, 'req-glance']);
    const whole = Buffer.concat([...blocks(5 * MIB + 7)]);
    expect(glance.data.get(id)?.equals(whole)).toBe(true);
    // The image is published by the time Nova receives the response, because another host could request it immediately.
    expect(images.published.get(id)?.bytes.equals(whole)).toBe(true);
    expect(images.published.get(id)?.image).toMatchObject({
      dedupScope: 'project:project-1',
      baseImage: base,
      instance: 'i-1',
    });
    expect(await uploaded()).toMatchObject({ image: id, status: 204, seeded: 'seeded', receivedBytes: whole.length });
    const [before, sent, after] = glance.requests;
    expect([before?.line, sent?.line, after?.line]).toEqual([
      `GET /v2/images/${id}`,
      `PUT /v2/images/${id}/file`,
      `GET /v2/images/${id}`,
    ]);
    expect(sent?.headers).toMatchObject({
      'transfer-encoding': 'chunked',
      expect: '100-continue',
      'x-openstack-image-size': '77',
      'content-type': 'application/octet-stream',
    });
    for (const one of glance.requests) expect(one.headers['x-auth-token']).toBe('secret');
  });

  test('preserves the Content-Length of an upload', async () => {
    const { glance, images, url } = await open();
    const { id } = glance.add();
    const request = http.request(`${url}/v2/images/${id}/file`, {
      method: 'PUT',
      headers: { 'Content-Length': 70_000 },
    });
    request.end(Buffer.alloc(70_000, 5));
    const [answer] = (await once(request, 'response')) as [http.IncomingMessage];
    answer.resume();
    expect(answer.statusCode).toBe(204);
    expect(glance.requests[1]?.headers).toMatchObject({ 'content-length': '70000' });
    expect(images.published.get(id)?.bytes.length).toBe(70_000);
  });

  test('caches nothing and aborts the Glance request when Nova aborts an upload', async () => {
    const { glance, images, url, uploaded } = await open();
    const metadata = glance.add();
    const { id } = metadata;
    const brokenOff = new Promise<unknown>((resolve) => {
      glance.puts = [(scene) => scene.take().catch(resolve)];
    });
    const request = http.request(`${url}/v2/images/${id}/file`, { method: 'PUT' });
    request.on('error', () => {});
    request.write(Buffer.alloc(3 * MIB));
    while (images.begun.length === 0) await new Promise((resolve) => setImmediate(resolve));
    request.destroy();
    expect(await brokenOff).toBeInstanceOf(Error);
    expect(await uploaded()).toMatchObject({ seeded: 'not-seeded', reason: 'GATEWAY_CLIENT_GONE' });
    expect([metadata.status, images.published.size, images.ingesting]).toEqual(['queued', 0, 0]);
  });

  test('aborts an upload and caches nothing when the client stops sending data', async () => {
    const { glance, images, url, uploaded } = await open({ clientIdleMs: 50 });
    const metadata = glance.add();
    glance.puts = [(scene) => scene.take().catch(() => {})];
    const request = http.request(`${url}/v2/images/${metadata.id}/file`, { method: 'PUT' });
    request.on('error', () => {});
    request.write(Buffer.alloc(1000));
    expect(await uploaded()).toMatchObject({ seeded: 'not-seeded', reason: 'GATEWAY_STALLED' });
    request.destroy();
    expect(images.published.size).toBe(0);
    await expect.poll(() => metadata.status).toBe('queued');
  });

  test.for([401, 403, 404, 409, 415] as const)(
    'relays a %i and caches nothing when Glance rejects an upload based on its headers',
    async (status) => {
      const { glance, images, uploaded, put } = await open();
      const { id } = glance.add();
      glance.puts = [
        (scene) => {
          scene.request.resume();
          scene.answer(status);
        },
      ];
      // The upload is larger than the socket buffers, so it completes only if the gateway drains the rest of the body.
      const answer = await put(id, 16 * MIB);
      expect([answer.status, answer.body, answer.headers['content-type']]).toEqual([
        status,
        `<html>${status}</html>`,
        'text/html; charset=UTF-8',
      ]);
      expect(await uploaded()).toMatchObject({ status, seeded: 'not-seeded' });
      expect([images.published.size, images.ingesting]).toEqual([0, 0]);
    },
  );

  test.for([
    ['503', 503, {}],
    ['a 401 for a request with a service token', 401, { 'X-Service-Token': 'secret' }],
    ['a redirect', 307, {}],
  ] as const)('returns 502 instead of %s, which would make Nova retry the upload', async ([, status, headers]) => {
    const { glance, put } = await open();
    const { id } = glance.add();
    glance.puts = [(scene) => scene.answer(status)];
    const answer = await put(id, 4 * MIB, headers);
    expect([answer.status, answer.headers['content-type']]).toEqual([502, 'text/plain; charset=UTF-8']);
    expect(answer.body).toContain(`${status}`);
    expect(answer.body).not.toContain('secret');
  });

  test.for([
    ['410 after the body', 410, undefined],
    ['400 after the body', 400, undefined],
    ['413 mid-body', 413, 2 * MIB],
    ['500 mid-body', 500, 2 * MIB],
  ] as const)(
    'relays the status and caches nothing when Glance rejects an upload with %s',
    async ([, status, afterBytes]) => {
      const { glance, images, uploaded, put } = await open();
      const { id } = glance.add();
      glance.puts = [
        async (scene) => {
          await scene.read(afterBytes);
          scene.answer(status);
          scene.request.resume(); // Glance's server discards the rest
        },
      ];
      expect((await put(id, 16 * MIB)).status).toBe(status);
      expect(await uploaded()).toMatchObject({ status, seeded: 'not-seeded', reason: 'GATEWAY_UPLOAD_REJECTED' });
      expect([images.published.size, images.ingesting]).toEqual([0, 0]);
    },
  );

  test('relays a 413 when Glance rejects an upload mid-body and stops reading', async () => {
    const { glance, put } = await open();
    const { id } = glance.add();
    glance.puts = [
      async (scene) => {
        await scene.read(2 * MIB);
        scene.answer(413, { Connection: 'close' });
      },
    ];
    expect((await put(id, 32 * MIB)).status).toBe(413);
  });

  test('returns 502 instead of resetting the client connection when Glance resets an upload mid-body', async () => {
    const { glance, images, uploaded, put } = await open();
    const { id } = glance.add();
    glance.puts = [
      async (scene) => {
        await scene.read(2 * MIB);
        scene.reset();
      },
    ];
    const answer = await put(id, 16 * MIB);
    expect([answer.status, answer.headers['content-type']]).toEqual([502, 'text/plain; charset=UTF-8']);
    expect(await uploaded()).toMatchObject({ status: 502, reason: 'GATEWAY_GLANCE_UNREACHABLE' });
    expect(images.published.size).toBe(0);
  });

  test('returns 502, which Nova does not retry, for an upload while Glance is down', async () => {
    const { glance, put } = await open();
    const { id } = glance.add();
    await glance.stop();
    expect((await put(id, 4 * MIB)).status).toBe(502);
  });

  test.for([
    ['stops reading it', MIB],
    ['has received all of it', undefined],
  ] as const)('waits for days if Glance or a proxy queues an upload and %s', async ([, readBytes]) => {
    const clock = createVirtualClock();
    // The client is idle between blocks, during which this test advances the clock.
    const { glance, put } = await open({ clock, clientIdleMs: Infinity, teeBytes: 64 * MIB });
    const { id } = glance.add();
    let head: Buffer = Buffer.alloc(0);
    glance.puts = [
      async (scene) => {
        head = await scene.read(readBytes);
        // Advance the clock while the socket buffers fill up.
        for (let turn = 0; turn < 200; turn += 1) await clock.advance(3_600_000);
        await scene.take();
      },
    ];
    expect((await put(id, 32 * MIB)).status).toBe(204);
    const received = Buffer.concat([head, glance.data.get(id) ?? Buffer.alloc(0)]);
    expect(received.equals(Buffer.concat([...blocks(32 * MIB)]))).toBe(true);
  });

  test('returns 502 when Glance reports success before it has received the entire upload', async () => {
    const { glance, images, put } = await open({ continueMs: 20 });
    const { id } = glance.add();
    glance.puts = [
      async (scene) => {
        await scene.read(MIB);
        scene.answer(204);
      },
    ];
    expect((await put(id, 32 * MIB)).status).toBe(502);
    expect(images.published.size).toBe(0);
  });

  test('retries an upload without the Expect header when Glance responds with 417', async () => {
    const { glance, images, put } = await open();
    const { id } = glance.add();
    glance.puts = [(scene) => scene.answer(417), takes];
    expect((await put(id, MIB)).status).toBe(204);
    expect(glance.requests.filter(({ line }) => line.startsWith('PUT')).map(({ headers }) => headers.expect)).toEqual([
      '100-continue',
      undefined,
    ]);
    expect(images.published.size).toBe(1);
  });

  const NOVA = { 'X-OpenStack-Request-ID': 'req-shelve' };

  test.for([1000, 20 * MIB])("repeats Nova's upload of %i bytes if a rate limit refuses it unread", async (size) => {
    const { glance, images, put } = await open();
    const { id } = glance.add();
    glance.puts = [(scene) => scene.answer(429), takes];
    expect((await put(id, size, NOVA)).status).toBe(204);
    const whole = Buffer.concat([...blocks(size)]);
    expect(glance.data.get(id)?.equals(whole)).toBe(true);
    expect(images.published.get(id)?.bytes.equals(whole)).toBe(true);
  });

  test('does not repeat an upload that a rate limit refuses after its data was read', async () => {
    const { glance, put } = await open();
    const { id } = glance.add();
    glance.puts = [(scene) => scene.read().then(() => scene.answer(429)), takes];
    expect((await put(id, MIB, NOVA)).status).toBe(429);
    expect(glance.data.has(id)).toBe(false);
  });

  test('sends the upload anyway if Glance never sends 100 Continue', async () => {
    const { glance, put } = await open({ continueMs: 20 });
    const { id } = glance.add();
    glance.puts = [
      async (scene) => {
        delete scene.request.headers.expect;
        await scene.take();
      },
    ];
    expect((await put(id, MIB)).status).toBe(204);
  });

  test('forwards an upload without caching it if Glance denies the metadata request', async () => {
    const { glance, images, put } = await open();
    const { id } = glance.add();
    glance.onShow = (response) => {
      response.writeHead(403, { 'Content-Type': 'text/html' }).end();
      return true;
    };
    expect((await put(id, MIB)).status).toBe(204);
    expect([glance.data.get(id)?.length, images.begun.length]).toEqual([MIB, 0]);
  });

  test('forwards an upload without caching it if the metadata request times out', async () => {
    const clock = createVirtualClock();
    const { glance, images, put } = await open({ clock, responseMs: 1000 });
    const { id } = glance.add();
    const requested = Promise.withResolvers<void>();
    glance.onShow = () => (requested.resolve(), true); // never respond
    const putting = put(id, MIB);
    await requested.promise;
    await clock.advance(1000);
    expect((await putting).status).toBe(204);
    expect(images.begun).toEqual([]);
  });
});

describe('upload ingest', () => {
  test.for([
    ['active', true],
    ['deactivated', false],
  ] as const)('lets an administrator borrow from a base image that is %s: %s', async ([status, isAllowed]) => {
    const { glance, images, put } = await open();
    const base = glance.add({ status, size: 1234, os_hash_algo: 'sha512', os_hash_value: 'ab'.repeat(64) });
    // Glance accepts an administrator's probe even for a deactivated image.
    glance.onShow = (response) => response.req.headers.range !== undefined && Boolean(response.writeHead(416).end());
    const ingest = vi.spyOn(images, 'ingest');
    await put(glance.add().id, MIB);
    const found = await ingest.mock.lastCall?.[2].uploader.findAllowed(imageRef(base.id), new AbortController());
    expect(found !== undefined).toBe(isAllowed);
  });

  test.for([
    ['a different size', { size: 1 }],
    ['a status other than active', { status: 'deactivated' }],
    ['only an MD5 checksum', { os_hash_value: null, checksum: 'ab'.repeat(16) }],
    ['a different owner', { owner: 'project-2' }],
  ] as const)('does not publish an uploaded image if Glance then reports %s', async ([, fields]) => {
    const { glance, images, uploaded, put } = await open();
    const metadata = glance.add();
    glance.onShow = (response) => {
      const details = metadata.status === 'queued' ? metadata : { ...metadata, ...fields };
      response.writeHead(200).end(JSON.stringify(details));
      return true;
    };
    expect((await put(metadata.id, MIB)).status).toBe(204);
    expect(await uploaded()).toMatchObject({ seeded: 'not-seeded', reason: 'GATEWAY_UPLOAD_REJECTED' });
    expect(images.published.size).toBe(0);
  });

  test("publishes an uploaded image with Glance's hash, whichever algorithm Glance used", async () => {
    const { glance, images, uploaded, put } = await open();
    glance.puts = [
      async (scene) => {
        const body = await scene.read();
        const os_hash_value = createHash('sha256').update(body).digest('hex');
        Object.assign(scene.metadata, { status: 'active', size: body.length, os_hash_algo: 'sha256', os_hash_value });
        scene.answer(204);
      },
    ];
    const metadata = glance.add();
    await put(metadata.id, MIB);
    await uploaded();
    expect(images.published.get(metadata.id)?.hash).toEqual({ algorithm: 'sha256', value: metadata.os_hash_value });
  });

  test('completes the upload even if the ingest fails', async () => {
    const { glance, images, uploaded, put } = await open();
    const { id } = glance.add();
    images.onBlock = (seenBytes) => {
      if (seenBytes > MIB) throw new Error('the disk is full');
    };
    expect((await put(id, 8 * MIB)).status).toBe(204);
    expect(glance.data.get(id)?.length).toBe(8 * MIB);
    expect(await uploaded()).toMatchObject({ status: 204, seeded: 'not-seeded' });
  });

  test("abandons a hung ingest within half of uWSGI's usual socket timeout, and completes the upload", async () => {
    const clock = createVirtualClock();
    const { glance, images, uploaded, put } = await open({
      clock,
      teeBytes: MIB,
      publishBytes: 0,
      clientIdleMs: Infinity,
    });
    const { id } = glance.add();
    let resume = (): void => {};
    const hanging = new Promise<void>((resolve) => {
      resume = resolve;
    });
    const reading = Promise.withResolvers<void>();
    images.onBlock = () => {
      reading.resolve();
      return hanging;
    };
    const putting = put(id, 8 * MIB);
    await reading.promise;
    // The ingest is told after one second that it blocks the upload.
    while (!images.isBlocking) await clock.advance(10);
    await clock.advance(4000);
    expect((await putting).status).toBe(204);
    expect(glance.data.get(id)?.equals(Buffer.concat([...blocks(8 * MIB)]))).toBe(true);
    resume();
    expect(await uploaded()).toMatchObject({ status: 204, seeded: 'not-seeded', reason: 'GATEWAY_TEE_DROPPED' });
    expect(images.published.size).toBe(0);
  });

  test.for([
    ['takes longer than the response can wait', { publishMs: 20 }],
    ['is too far behind to be worth waiting for', { publishMs: 3_600_000, publishBytes: 1000 }],
  ] as const)('responds first and publishes the image later if the ingest %s', async ([, options]) => {
    const { glance, images, uploaded, put } = await open(options);
    const { id } = glance.add();
    let resume = (): void => {};
    const hanging = new Promise<void>((resolve) => {
      resume = resolve;
    });
    images.onBlock = () => hanging;
    expect((await put(id, MIB)).status).toBe(204);
    expect(images.published.size).toBe(0);
    resume();
    expect(await uploaded()).toMatchObject({ seeded: 'seeded' });
    expect(images.published.get(id)?.bytes.length).toBe(MIB);
  });
});

describe('uploads with Expect: 100-continue', () => {
  function waiting(url: string, id: string): http.ClientRequest {
    const headers = { 'Content-Length': MIB, Expect: '100-continue' };
    const request = http.request(`${url}/v2/images/${id}/file`, { method: 'PUT', headers });
    request.on('continue', () => request.end(Buffer.alloc(MIB, 3)));
    return request;
  }

  test('sends 100 Continue to the client when Glance does', async () => {
    const { glance, url } = await open();
    const { id } = glance.add();
    const request = waiting(url, id);
    request.flushHeaders();
    const [answer] = (await once(request, 'response')) as [http.IncomingMessage];
    answer.resume();
    expect([answer.statusCode, glance.data.get(id)?.length]).toEqual([204, MIB]);
  });

  test.for([401, 503] as const)(
    'relays a %i unchanged to a client that is waiting for 100 Continue and has not consumed its file',
    async (status) => {
      const { glance, url } = await open();
      const { id } = glance.add();
      glance.puts = [(scene) => scene.answer(status)];
      const request = waiting(url, id);
      request.flushHeaders();
      const [answer] = (await once(request, 'response')) as [http.IncomingMessage];
      answer.resume();
      expect(answer.statusCode).toBe(status);
      request.destroy();
    },
  );
});

describe('gateway shutdown during an upload', () => {
  test('does not wait for an uploading client that has disconnected', async () => {
    const { glance, images, gateway, url } = await open();
    const { id } = glance.add();
    const request = http.request(`${url}/v2/images/${id}/file`, { method: 'PUT' });
    request.on('error', () => {});
    request.write(Buffer.alloc(MIB));
    while (images.begun.length === 0) await new Promise((resolve) => setImmediate(resolve));
    request.destroy();
    await gateway.close({ graceMs: 0 });
    expect(images.published.size).toBe(0);
  });

  test('lets an upload finish within the grace period', async () => {
    const { glance, images, gateway, put } = await open();
    const { id } = glance.add();
    const answer = put(id, 8 * MIB);
    while (images.begun.length === 0) await new Promise((resolve) => setImmediate(resolve));
    await gateway.close({ graceMs: 600_000 });
    expect((await answer).status).toBe(204);
    expect(images.published.size).toBe(1);
  });

  test('returns 502 and drains the request body if an upload outlasts the grace period', async () => {
    const { glance, images, gateway, put } = await open();
    const { id } = glance.add();
    glance.puts = [async (scene) => void (await scene.read(MIB))];
    const answer = put(id, 32 * MIB);
    while (images.begun.length === 0) await new Promise((resolve) => setImmediate(resolve));
    await gateway.close({ graceMs: 50 });
    expect((await answer).status).toBe(502);
    expect(images.published.size).toBe(0);
  });
});
