import { once } from 'node:events';
import type { IncomingMessage, ServerResponse } from 'node:http';
import { imageRef, type OriginImage } from '@quarry/content';
import { createVirtualClock } from '@quarry/runtime';
import { describe, expect, onTestFinished, test } from 'vitest';
import { QUEUED_TIMEOUTS } from '../src/call-scope.ts';
import { createGlanceOrigin, type GlanceOriginOptions, originDefaults } from '../src/index.ts';
import { createGlanceLike, glanceMetadata } from './support/glance-like.ts';
import {
  BYTES,
  ID,
  REF,
  SECRET,
  failureOf,
  originAt,
  type Subject,
  withData,
  withMetadata,
} from './support/glance-subject.ts';
import { startHttpServer, startRawServer } from './support/http-server.ts';
import { readAll } from './support/scratch.ts';
import { serveBytes } from './support/serve-bytes.ts';

describe('Glance status codes', () => {
  test.for([
    [204, 'ORIGIN_NO_DATA', false],
    [302, 'ORIGIN_BAD_RESPONSE', false],
    [400, 'ORIGIN_BAD_RESPONSE', false],
    [401, 'ORIGIN_UNAUTHORIZED', false],
    [403, 'ORIGIN_FORBIDDEN', false],
    [404, 'ORIGIN_NOT_FOUND', false],
    [410, 'ORIGIN_GONE', false],
    [418, 'ORIGIN_BAD_RESPONSE', false],
    [500, 'ORIGIN_UNAVAILABLE', true],
    [502, 'ORIGIN_UNAVAILABLE', true],
    [503, 'ORIGIN_UNAVAILABLE', true],
  ] as const)('maps status %d to %s for metadata, full and range requests', async ([status, code, canRetry]) => {
    const { origin, image } = await withData((_, response) =>
      response.writeHead(status, { 'x-openstack-request-id': 'req-17' }).end(),
    );
    const expected = { code, canRetry, details: expect.objectContaining({ status, requestId: 'req-17' }) };
    expect(await failureOf(readAll(origin.open(image)))).toMatchObject(expected);
    expect(await failureOf(readAll(origin.open(image, { offset: 5, length: 10 })))).toMatchObject(expected);
    const all = originAt(await startHttpServer((_, response) => response.writeHead(status).end('<html>')));
    expect(await failureOf(all.origin.describe(REF))).toMatchObject({ code, canRetry });
  });

  test('does not follow a redirect or send the token to its target', async () => {
    const elsewhere = await startHttpServer((_, response) => response.end());
    onTestFinished(() => elsewhere.close());
    const { origin, image } = await withData((_, response) =>
      response.writeHead(307, { location: `${elsewhere.url}/v2/images/${ID}/file` }).end(),
    );
    expect(await failureOf(readAll(origin.open(image)))).toMatchObject({ code: 'ORIGIN_BAD_RESPONSE' });
    expect(elsewhere.requests).toEqual([]);
  });

  test('fails with ORIGIN_CHANGED if a range is now past the end of the image', async () => {
    const { origin, image } = await withData((request, response) =>
      serveBytes(request, response, BYTES.subarray(0, 100)),
    );
    const reading = readAll(origin.open(image, { offset: 1000, length: 10 }));
    expect(await failureOf(reading)).toMatchObject({ code: 'ORIGIN_CHANGED' });
  });
});

describe('Glance connections', () => {
  test('reports a refused connection as retryable', async () => {
    const server = await startHttpServer(() => {});
    await server.close();
    const { origin } = originAt(server);
    expect(await failureOf(origin.describe(REF))).toMatchObject({ code: 'ORIGIN_UNAVAILABLE', canRetry: true });
  });

  test('reports a connection reset before the response as retryable', async () => {
    const { origin } = originAt(await startRawServer((socket) => socket.resetAndDestroy()));
    expect(await failureOf(origin.describe(REF))).toMatchObject({ code: 'ORIGIN_UNAVAILABLE', canRetry: true });
  });

  test.for([
    'SSH-2.0-OpenSSH_9.2\r\n',
    'HTTP/1.1 200 OK\r\nContent-Length: many\r\n\r\n',
    'HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\nmany\r\n',
    `HTTP/1.1 200 OK\r\nX: ${'x'.repeat(100_000)}`,
  ])('fails with ORIGIN_BAD_RESPONSE if the response is not valid HTTP (%#)', async (text) => {
    const { origin } = originAt(await startRawServer((socket) => socket.write(text)));
    expect(await failureOf(origin.describe(REF))).toMatchObject({ code: 'ORIGIN_BAD_RESPONSE' });
  });

  test.for([
    ['reset', (response: ServerResponse): void => void response.socket?.resetAndDestroy()],
    ['closed', (response: ServerResponse): void => void response.socket?.end()],
  ] as const)('fails with ORIGIN_TRUNCATED if the connection is %s mid-body', async ([, disconnect]) => {
    const { origin, image } = await withData((_, response) => {
      response.writeHead(200, {
        'content-length': BYTES.length,
        'content-md5': glanceMetadata(ID, BYTES).checksum as string,
      });
      response.write(BYTES.subarray(0, 70_000), () => disconnect(response));
    });
    let received = 0;
    const reading = (async () => {
      for await (const buffer of origin.open(image)) received += buffer.length;
    })();
    expect(await failureOf(reading)).toMatchObject({ code: 'ORIGIN_TRUNCATED', canRetry: true });
    expect(received).toBeLessThanOrEqual(70_000);
  });

  test('fails with ORIGIN_TRUNCATED if the connection closes in the middle of a range response', async () => {
    const { origin, image } = await withData((_, response) => {
      response.writeHead(206, { 'content-length': 500, 'content-range': `bytes 500-999/${BYTES.length}` });
      response.write('few', () => response.socket?.end());
    });
    const reading = readAll(origin.open(image, { offset: 500, length: 500 }));
    expect(await failureOf(reading)).toMatchObject({ code: 'ORIGIN_TRUNCATED' });
  });

  // Two connections are allowed, because the client can open a second one while the first is still delivering its
  // response.
  test('reuses connections for later requests', async () => {
    const glance = createGlanceLike();
    glance.images.set(ID, BYTES);
    const { origin, server } = originAt(await startHttpServer(glance.answer));
    const image = await origin.describe(REF);
    for (let i = 0; i < 5; i += 1) await readAll(origin.open(image, { offset: i, length: 1000 }));
    expect(new Set(server.requests.map(({ socket }) => socket)).size).toBeLessThanOrEqual(2);
  });

  test('allows extra time for response headers, because a busy Glance queues requests', async () => {
    const { origin, server, clock } = originAt(await startHttpServer(() => {}));
    const describing = failureOf(origin.describe(REF));
    let isOver = false;
    void describing.then(() => (isOver = true));
    await server.requested(1);
    await clock.advance(QUEUED_TIMEOUTS * originDefaults.idleTimeoutMs - 1);
    expect(isOver).toBe(false);
    await clock.advance(1);
    expect(await describing).toMatchObject({ code: 'ORIGIN_STALLED', canRetry: true });
  });

  test('fails with ORIGIN_STALLED if Glance stops sending mid-body', async () => {
    const { origin, image, clock } = await withData((_, response) => {
      response.writeHead(200, { 'content-length': BYTES.length }).write(BYTES.subarray(0, 70_000));
    });
    let received = 0;
    const stream = origin.open(image)[Symbol.asyncIterator]();
    while (received < 70_000) received += ((await stream.next()).value as Uint8Array).length;
    const next = failureOf(stream.next());
    await clock.advance(originDefaults.idleTimeoutMs);
    expect(await next).toMatchObject({ code: 'ORIGIN_STALLED' });
  });

  test('does not count time spent in a slow reader toward the idle timeout', async () => {
    const { origin, image, clock } = await withData((request, response) => serveBytes(request, response, BYTES));
    const read: Uint8Array[] = [];
    for await (const buffer of origin.open(image)) {
      read.push(buffer);
      await clock.advance(10 * originDefaults.idleTimeoutMs);
    }
    expect(Buffer.concat(read).equals(BYTES)).toBe(true);
  });

  test('lets a reader stop without waiting for a hung read', async () => {
    const { origin, image, server } = await withData((_, response) => {
      response.writeHead(200, { 'content-length': BYTES.length }).flushHeaders();
    });
    const stream = origin.open(image)[Symbol.asyncIterator]();
    const hanging = stream.next();
    hanging.catch(() => {});
    await server.requested(2);
    await stream.return?.();
    await expect(hanging).rejects.toThrow('the reader stopped');
  });

  test('aborts a hung request when the origin is closed', async () => {
    const { origin, server } = originAt(await startHttpServer(() => {}));
    const describing = failureOf(origin.describe(REF));
    await server.requested(1);
    await origin.close();
    expect(await describing).toMatchObject({ code: 'ORIGIN_CLOSED' });
  });

  test('does not treat extra bytes after a body as the response to the next request', async () => {
    const body = JSON.stringify(glanceMetadata(ID, BYTES));
    const forged = JSON.stringify(glanceMetadata(ID, BYTES.subarray(1)));
    const head = (length: number): string => `HTTP/1.1 200 OK\r\nContent-Length: ${length}\r\n\r\n`;
    const server = await startRawServer((socket) =>
      socket.write(`${head(body.length)}${body}${head(forged.length)}${forged}`),
    );
    const { origin } = originAt(server);
    for (let i = 0; i < 5; i += 1) expect((await origin.describe(REF)).imageBytes).toBe(BYTES.length);
  });
});

describe('image data validation', () => {
  test.for([
    ['shorter', 199_999],
    ['longer', 200_001],
  ] as const)(
    'fails with ORIGIN_CHANGED before yielding any data if the declared body is %s than the image',
    async ([, size]) => {
      const { origin, image } = await withData((_, response) => {
        response.writeHead(200, { 'content-length': size }).end(Buffer.alloc(size));
      });
      const stream = origin.open(image)[Symbol.asyncIterator]();
      expect(await failureOf(stream.next())).toMatchObject({ code: 'ORIGIN_CHANGED' });
    },
  );

  test('fails with ORIGIN_TRUNCATED if a body without Content-Length is too short', async () => {
    const { origin, image } = await withData((_, response) => {
      response.write(BYTES.subarray(0, 150_000));
      response.end();
    });
    expect(await failureOf(readAll(origin.open(image)))).toMatchObject({ code: 'ORIGIN_TRUNCATED' });
  });

  test('fails with ORIGIN_CHANGED if a body without Content-Length is too long', async () => {
    const { origin, image } = await withData((_, response) => {
      response.write(BYTES);
      response.end('more');
    });
    expect(await failureOf(readAll(origin.open(image)))).toMatchObject({ code: 'ORIGIN_CHANGED' });
  });

  test('rejects a body with an unknown content encoding', async () => {
    const { origin, image } = await withData((_, response) => {
      response.writeHead(200, { 'content-encoding': 'compress' }).end(BYTES);
    });
    expect(await failureOf(readAll(origin.open(image)))).toMatchObject({ code: 'ORIGIN_BAD_RESPONSE' });
  });

  test('fails with ORIGIN_CHANGED if Content-Md5 does not match the image', async () => {
    const { origin, image } = await withData((request, response) =>
      serveBytes(request, response, BYTES, { headers: { 'content-md5': '0'.repeat(32) } }),
    );
    expect(await failureOf(readAll(origin.open(image)))).toMatchObject({ code: 'ORIGIN_CHANGED' });
    expect(await failureOf(readAll(origin.open(image, { offset: 9 })))).toMatchObject({ code: 'ORIGIN_CHANGED' });
  });

  test('rechecks the image metadata to detect a change if the response has no checksum', async () => {
    let metadata = glanceMetadata(ID, BYTES);
    const server = await startHttpServer((request, response) => {
      if (request.url?.endsWith('/file')) serveBytes(request, response, BYTES);
      else response.end(JSON.stringify(metadata));
    });
    const { origin } = originAt(server);
    const image = await origin.describe(REF);
    expect((await readAll(origin.open(image))).equals(BYTES)).toBe(true);
    metadata = { ...metadata, os_hash_value: '0'.repeat(128) };
    expect(await failureOf(readAll(origin.open(image)))).toMatchObject({ code: 'ORIGIN_CHANGED' });
  });

  test('rejects a partial response that contains a different range than the one requested', async () => {
    const { origin, image } = await withData((_, response) => {
      response.writeHead(206, { 'content-range': `bytes 0-9/${BYTES.length}` }).end(BYTES.subarray(0, 10));
    });
    const reading = readAll(origin.open(image, { offset: 5, length: 10 }));
    expect(await failureOf(reading)).toMatchObject({ code: 'ORIGIN_BAD_RESPONSE' });
  });

  test('fails with ORIGIN_CHANGED if Content-Range reports a different image size', async () => {
    const { origin, image } = await withData((_, response) => {
      response.writeHead(206, { 'content-range': 'bytes 5-14/300000' }).end(BYTES.subarray(5, 15));
    });
    const reading = readAll(origin.open(image, { offset: 5, length: 10 }));
    expect(await failureOf(reading)).toMatchObject({ code: 'ORIGIN_CHANGED' });
  });
});

describe('a Glance store without range support', () => {
  async function withoutRanges(options: Partial<GlanceOriginOptions> = {}): Promise<Subject & { image: OriginImage }> {
    const glance = createGlanceLike({ hasRanges: false });
    glance.images.set(ID, BYTES);
    const subject = originAt(await startHttpServer(glance.answer), options);
    return { ...subject, image: await subject.origin.describe(REF) };
  }

  test('detects missing range support on the first range request and does not send another', async () => {
    const { origin, server, image } = await withoutRanges();
    expect(origin.canRange(image)).toBe(true);
    const part = { offset: 100_000, length: 10 };
    for (let i = 0; i < 2; i += 1) {
      expect((await readAll(origin.open(image, part))).equals(BYTES.subarray(100_000, 100_010))).toBe(true);
      expect(origin.canRange(image)).toBe(false);
    }
    expect(server.requests.filter(({ headers }) => headers.range !== undefined)).toHaveLength(1);
  });

  test('fails with ORIGIN_NO_RANGE rather than discard more than maxDiscardBytes to reach an offset', async () => {
    const { origin, server, image } = await withoutRanges({ maxDiscardBytes: 1000 });
    const far = () => readAll(origin.open(image, { offset: 1001, length: 10 }));
    expect(await failureOf(far())).toMatchObject({ code: 'ORIGIN_NO_RANGE' });
    const requested = server.requests.length;
    expect(await failureOf(far())).toMatchObject({ code: 'ORIGIN_NO_RANGE' });
    expect(server.requests).toHaveLength(requested);
    expect((await readAll(origin.open(image, { offset: 1000, length: 10 }))).equals(BYTES.subarray(1000, 1010))).toBe(
      true,
    );
  });

  test('reads from the start of the image if Glance ignores the Range header', async () => {
    const { origin, image } = await withData((request, response) =>
      serveBytes(request, response, BYTES, { hasRanges: false }),
    );
    expect((await readAll(origin.open(image, { offset: 77_777 }))).equals(BYTES.subarray(77_777))).toBe(true);
    expect(origin.canRange(image)).toBe(false);
  });
});

describe('authentication tokens', () => {
  test('obtains a token before every request and sends it unchanged', async () => {
    let count = 0;
    const glance = createGlanceLike();
    glance.images.set(ID, BYTES);
    const { origin, server } = originAt(await startHttpServer(glance.answer), {
      token: async () => `token-${(count += 1)}`,
    });
    await readAll(origin.open(await origin.describe(REF)));
    expect(server.requests.map(({ headers }) => headers['x-auth-token'])).toEqual(['token-1', 'token-2']);
  });

  test('omits the token header if there is no token', async () => {
    const glance = createGlanceLike();
    glance.images.set(ID, BYTES);
    const { origin, server } = originAt(await startHttpServer(glance.answer), { token: async () => undefined });
    await origin.describe(REF);
    expect(server.requests[0]?.headers).not.toHaveProperty('x-auth-token');
  });

  test.for(['', `${SECRET}\r\nx-evil: 1`, `${SECRET}\n`, `${SECRET}ü`])(
    'does not send a malformed token (%j)',
    async (token) => {
      const { origin, server } = originAt(await startHttpServer(() => {}), { token: async () => token });
      expect(await failureOf(origin.describe(REF))).toMatchObject({ code: 'ORIGIN_UNAUTHORIZED' });
      expect(server.requests).toEqual([]);
    },
  );

  test("fails with the token provider's error if no token can be obtained", async () => {
    const reason = new Error('no such file');
    const { origin } = originAt(await startHttpServer(() => {}), { token: () => Promise.reject(reason) });
    await expect(origin.describe(REF)).rejects.toBe(reason);
  });
});

describe('Glance URLs and requests', () => {
  test.for(['', '/', '/v2', '/v2/', '/image', '/image/v2/'])('accepts a Glance URL that ends with %j', async (path) => {
    const server = await startHttpServer((_, response) => response.end(JSON.stringify(glanceMetadata(ID, BYTES))));
    const { origin } = originAt(server, { url: server.url + path });
    await origin.describe(REF);
    expect(server.requests[0]?.url).toBe(`${path.startsWith('/image') ? '/image' : ''}/v2/images/${ID}`);
  });

  test.for([
    'controller:9292',
    'ftp://controller',
    'http://me:hunter2@controller',
    'http://controller/?a=hunter2',
    '',
    'http:// hunter2',
  ])('rejects an invalid URL without revealing a possible password (%s)', (url) => {
    const create = () => createGlanceOrigin({ clock: createVirtualClock() }, { url });
    expect(create).toThrow(expect.objectContaining({ code: 'ORIGIN_BAD_URL' }));
    expect(create).not.toThrow(/hunter2/);
  });

  test('sends no request for a reference that is not an image ID', async () => {
    const { origin, server, clock } = originAt(await startHttpServer(() => {}));
    const image = { ...(await imageLike()), ref: imageRef('../v2/images') };
    for (const work of [origin.describe(image.ref), readAll(origin.open(image))]) {
      expect(await failureOf(work)).toMatchObject({ code: 'ORIGIN_NOT_FOUND' });
    }
    expect(server.requests).toEqual([]);
    expect(clock.pending).toBe(0);
  });

  test('leaves no timers pending after complete or abandoned reads', async () => {
    const { origin, image, clock } = await withData((request, response) => serveBytes(request, response, BYTES));
    await readAll(origin.open(image));
    for await (const _ of origin.open(image)) break;
    expect(clock.pending).toBe(0);
  });
});

async function imageLike(): Promise<OriginImage> {
  const { origin } = await withMetadata(glanceMetadata(ID, BYTES));
  return await origin.describe(REF);
}

test('opens a new connection after Glance has closed the existing ones', async () => {
  const glance = createGlanceLike();
  glance.images.set(ID, BYTES);
  const sockets = new Set<IncomingMessage['socket']>();
  const { origin } = originAt(
    await startHttpServer((request, response) => {
      sockets.add(request.socket);
      glance.answer(request, response);
    }),
  );
  await origin.describe(REF);
  for (const socket of sockets) {
    const closed = once(socket, 'close');
    socket.destroy();
    await closed;
  }
  await origin.describe(REF);
  expect(sockets.size).toBe(2);
});
