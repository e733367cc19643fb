import { createHash, randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:net';
import type { AddressInfo, Server, Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout } from 'node:timers/promises';
import { createServer as createTlsServer } from 'node:tls';
import { createCa, type TestCa } from '@quarry/rig';
import { afterAll, afterEach, beforeAll, describe, expect, test } from 'vitest';
import { describeWith } from '../../../test/setup/describe-with.ts';
import { isCertificateError, readOverHttp, recycleBlock } from '../src/index.ts';
import type { DataResponse } from '../src/index.ts';

const closing: (() => void)[] = [];
afterEach(() => {
  for (const close of closing.splice(0)) close();
});

type Answer = (socket: Socket, request: string) => unknown;

interface QueryOptions {
  readonly signal?: AbortSignal;
  readonly tls?: Tls;
  readonly dataBytes?: number;
}

/** Sends a GET request to a test server that responds using the given callback. */
async function query(
  answer: Answer,
  { signal = new AbortController().signal, tls, dataBytes }: QueryOptions = {},
): Promise<DataResponse | undefined> {
  const onSocket = (socket: Socket): void => {
    socket.on('error', () => {});
    socket.once('data', (request) => answer(socket, request.toString('latin1')));
    closing.push(() => socket.destroy());
  };
  const server: Server = tls ? createTlsServer(tls.ca.server, onSocket) : createServer(onSocket);
  closing.push(() => server.close());
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
  const { port } = server.address() as AddressInfo;
  return await readOverHttp({
    server: { url: new URL(`${tls ? 'https' : 'http'}://127.0.0.1:${port}`), caFile: tls?.caFile },
    path: '/a?b=c',
    headers: ['Host', 'glance', 'X-A', 'ü'],
    dataBytes,
    signal,
  });
}

interface Tls {
  readonly ca: TestCa;
  readonly caFile: string;
}

async function digestOf(bytes: AsyncIterable<Uint8Array>, onBlock?: () => Promise<void>): Promise<string> {
  const hash = createHash('sha256');
  for await (const block of bytes) {
    hash.update(block);
    await onBlock?.();
  }
  return hash.digest('hex');
}

test('reads a large body intact, even when the consumer is slow', async () => {
  const data = randomBytes(5_000_011);
  let request = '';
  const answer = await query((socket, text) => {
    request = text;
    socket.write(`HTTP/1.1 200 All good\r\nContent-Length: ${data.length}\r\nX-Two: 1\r\nx-two:  2 \r\n\r\n`);
    socket.write(data);
  });
  expect(request).toBe('GET /a?b=c HTTP/1.1\r\nHost: glance\r\nX-A: ü\r\n\r\n');
  const { status, statusMessage, rawHeaders, body } = answer as DataResponse;
  expect([status, statusMessage]).toEqual([200, 'All good']);
  expect(rawHeaders).toEqual(['Content-Length', '5000011', 'X-Two', '1', 'x-two', '2']);
  const nextTurn = (): Promise<void> => new Promise((resolve) => setImmediate(resolve));
  expect(await digestOf(body, nextTurn)).toBe(createHash('sha256').update(data).digest('hex'));
});

test('reads headers and a body that arrive one byte at a time', async () => {
  const answer = await query(async (socket) => {
    for (const byte of Buffer.from('HTTP/1.1 206 Partial Content\r\nContent-Length: 5\r\n\r\nhello')) {
      await new Promise((resolve) => socket.write(Uint8Array.of(byte), resolve));
    }
  });
  expect(await digestOf((answer as DataResponse).body)).toBe(createHash('sha256').update('hello').digest('hex'));
});

test('fails with ECONNRESET if the connection closes before the body is complete', async () => {
  const answer = await query((socket) => socket.end('HTTP/1.1 200 OK\r\nContent-Length: 6\r\n\r\nhello'));
  await expect(digestOf((answer as DataResponse).body)).rejects.toMatchObject({ code: 'ECONNRESET' });
});

test("fails the body with the signal's reason when the request is aborted", async () => {
  const stop = new AbortController();
  const answer = await query((socket) => socket.write('HTTP/1.1 200 OK\r\nContent-Length: 6\r\n\r\nhello'), stop);
  const reading = digestOf((answer as DataResponse).body);
  stop.abort(new Error('enough'));
  await expect(reading).rejects.toThrow('enough');
});

test('reads a chunked error response without repeating the request', async () => {
  const text = 'HTTP/1.1 503 Busy\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n0\r\n\r\n';
  const answer = (await query((socket) => socket.write(text))) as DataResponse;
  expect([answer.status, Buffer.concat(await answer.body.toArray()).toString()]).toEqual([503, 'hello']);
});

test.each([
  ['two Content-Length headers', 'HTTP/1.1 200 OK\r\nContent-Length: 5\r\nContent-Length: 6\r\n\r\nhello'],
  ['more data than its Content-Length', 'HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nhello'],
  ['a folded header', 'HTTP/1.1 200 OK\r\nContent-Length: 5\r\nX-A: 1\r\n 2\r\n\r\nhello'],
  ['no HTTP status line', 'hello, who is there?\r\n\r\n'],
])('defers to a regular HTTP client for a response with %s', async (_, answer) => {
  expect(await query((socket) => socket.write(answer))).toBeUndefined();
});

const CHUNKED = 'HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n';

async function expectBodyWithoutLength(bytes: number, options: QueryOptions): Promise<void> {
  const data = randomBytes(bytes);
  const nextTurn = (): Promise<void> => new Promise((resolve) => setImmediate(resolve));
  const chunks = [Buffer.from(`${CHUNKED}${bytes.toString(16)}\r\n`), data, Buffer.from('\r\n0\r\n\r\n')];
  const closed = Promise.withResolvers<void>();
  const answers: Answer[] = [
    (socket) => socket.on('close', () => closed.resolve()).write(Buffer.concat(chunks)),
    (socket) => socket.end(Buffer.concat([Buffer.from('HTTP/1.0 206 OK\r\n\r\n'), data])),
  ];
  for (const answer of answers) {
    const { body } = (await query(answer, options)) as DataResponse;
    expect(await digestOf(body, nextTurn)).toBe(createHash('sha256').update(data).digest('hex'));
  }
  await closed.promise;
}

const BODY_SIZES = [1, 70_001, 9_000_011];

test.each(BODY_SIZES)('reads a chunked or close-delimited body of %i bytes without repeating the request', (bytes) =>
  expectBodyWithoutLength(bytes, {}),
);

describeWith(['openssl'], 'over TLS', () => {
  let tls: Tls;
  let directory: string;
  beforeAll(() => {
    directory = mkdtempSync(join(tmpdir(), 'quarry-read-'));
    tls = { ca: createCa('test'), caFile: join(directory, 'ca.pem') };
    writeFileSync(tls.caFile, tls.ca.pem);
  });
  afterAll(() => rmSync(directory, { recursive: true }));

  test('reads a large body, and discards trailing data', async () => {
    const data = randomBytes(3_000_017);
    const head = `HTTP/1.1 200 OK\r\nContent-Length: ${data.length}\r\n\r\n`;
    const answer = await query(
      (socket) => socket.write(Buffer.concat([Buffer.from(head), data, randomBytes(300_000)])),
      {
        tls,
      },
    );
    expect(await digestOf((answer as DataResponse).body)).toBe(createHash('sha256').update(data).digest('hex'));
  });

  test.each(BODY_SIZES)('reads a chunked or close-delimited body of %i bytes without repeating the request', (bytes) =>
    expectBodyWithoutLength(bytes, { tls }),
  );

  describe('if the body is expected to be large', () => {
    const large = (more?: QueryOptions): QueryOptions => ({ tls, dataBytes: 2 ** 30, ...more });
    const headOf = (bytes: number): string => `HTTP/1.1 200 OK\r\nContent-Length: ${bytes}\r\n\r\n`;
    /** The bytes that this thread has read from files and sockets. */
    const readBytes = (): number => Number(/^rchar: (\d+)/.exec(readFileSync('/proc/thread-self/io', 'utf8'))?.[1]);

    test('receives it on another thread, and never overwrites a block that the consumer keeps', async () => {
      const data = randomBytes(70_000_019);
      const before = readBytes();
      const answer = await query(
        (socket) => socket.end(Buffer.concat([Buffer.from(headOf(data.length)), data])),
        large(),
      );
      const blocks: Uint8Array[] = [];
      for await (const block of (answer as DataResponse).body as AsyncIterable<Uint8Array>) {
        const isKept = blocks.length % 3 === 0;
        blocks.push(isKept ? block : Buffer.from(block));
        if (!isKept) expect(recycleBlock(block)).toBe(true);
      }
      expect(Buffer.concat(blocks).equals(data)).toBe(true);
      expect(readBytes() - before).toBeLessThan(data.length / 10);
    });

    test.each(BODY_SIZES)('reads a chunked or close-delimited body of %i bytes', (bytes) =>
      expectBodyWithoutLength(bytes, large()),
    );

    test('fails if the body is truncated', async () => {
      const answer = await query((socket) => socket.end(`${headOf(6)}hello`), large());
      await expect(digestOf((answer as DataResponse).body)).rejects.toMatchObject({ code: 'ECONNRESET' });
    });

    test('defers to a regular HTTP client for an unusual response', async () => {
      expect(await query((socket) => socket.write('hello, who is there?\r\n\r\n'), large())).toBeUndefined();
    });

    test('sends nothing to a server that another CA has certified', async () => {
      const requests: string[] = [];
      const other = large({ tls: { ...tls, ca: createCa('other') } });
      const error = await query((_, request) => requests.push(request), other).catch((reason: unknown) => reason);
      expect({ isUntrusted: isCertificateError(error), requests }).toEqual({ isUntrusted: true, requests: [] });
    });

    test.for(['', `${headOf(6)}hello`])('closes the connection on abort after receiving %j', async (sent) => {
      const stop = new AbortController();
      const served = Promise.withResolvers<Socket>();
      const responding = query(
        (socket) => socket.write(sent, () => served.resolve(socket)),
        large({ signal: stop.signal }),
      );
      const closed = once(await served.promise, 'close').catch(() => {});
      if (sent !== '') await responding;
      stop.abort(new Error('enough'));
      await expect(responding.then((answer) => digestOf((answer as DataResponse).body))).rejects.toThrow('enough');
      await closed;
    });

    test('stops receiving while the consumer is not reading', async () => {
      const sent = Promise.withResolvers<Socket>();
      const answer = await query((socket) => {
        socket.write(headOf(2 ** 26));
        socket.write(Buffer.alloc(2 ** 26));
        sent.resolve(socket);
      }, large());
      await once((answer as DataResponse).body, 'readable');
      await setTimeout(500);
      expect((await sent.promise).writableLength).toBeGreaterThan(0);
      answer?.body.destroy();
    });
  });
});

test.each(['100 Continue', '102 Processing', '103 Early Hints', '104 Upload Resumption Supported'])(
  'reads the final response after an interim %s',
  async (status) => {
    const data = randomBytes(300_001);
    const heads = `HTTP/1.1 ${status}\r\n\r\nHTTP/1.1 206 OK\r\nContent-Length: ${data.length}\r\n\r\n`;
    const answer = await query((socket) => socket.write(Buffer.concat([Buffer.from(heads), data])));
    expect(answer?.status).toBe(206);
    expect(await digestOf((answer as DataResponse).body)).toBe(createHash('sha256').update(data).digest('hex'));
  },
);

test('rejects a response with both Content-Length and chunked encoding instead of asking for a retry', async () => {
  const head = 'HTTP/1.1 200 OK\r\nContent-Length: 5\r\nTransfer-Encoding: chunked\r\n\r\n';
  await expect(query((socket) => socket.write(`${head}5\r\nhello\r\n0\r\n\r\n`))).rejects.toThrow('Parse Error');
});

test('fails if a chunked body is truncated, malformed or aborted', async () => {
  const read = async (...asked: Parameters<typeof query>): Promise<string> =>
    await digestOf(((await query(...asked)) as DataResponse).body);
  await expect(read((socket) => socket.end(`${CHUNKED}5\r\nhello\r\n`))).rejects.toMatchObject({ code: 'ECONNRESET' });
  await expect(read((socket) => socket.write(`${CHUNKED}many\r\n`))).rejects.toThrow('Parse Error');
  const stop = new AbortController();
  const answer = await query((socket) => socket.write(`${CHUNKED}5\r\nhello`), stop);
  const reading = digestOf((answer as DataResponse).body);
  stop.abort(new Error('enough'));
  await expect(reading).rejects.toThrow('enough');
});

test('applies backpressure to a chunked response while the consumer is not reading', async () => {
  const sent = Promise.withResolvers<Socket>();
  const answer = await query((socket) => {
    socket.write(`${CHUNKED}4000000\r\n`);
    socket.write(Buffer.alloc(2 ** 26));
    sent.resolve(socket);
  });
  await setTimeout(500);
  expect((await sent.promise).writableLength).toBeGreaterThan(0);
  answer?.body.destroy();
});

test('reads at most two blocks ahead of a consumer that is not known to be fast', async () => {
  const { body } = (await query((socket) => {
    socket.write(`HTTP/1.1 200 OK\r\nContent-Length: ${2 ** 22}\r\n\r\n`);
    socket.write(Buffer.alloc(2 ** 22));
  })) as DataResponse;
  let maxWaitingBytes = 0;
  for await (const _ of body) {
    await setTimeout(5); // as under a rate limit
    maxWaitingBytes = Math.max(maxWaitingBytes, body.readableLength);
  }
  expect(maxWaitingBytes).toBeGreaterThan(0);
  expect(maxWaitingBytes).toBeLessThanOrEqual(256 * 1024);
});

test('reuses recycled blocks, but never overwrites a block that the consumer keeps', async () => {
  const data = randomBytes(8_000_011);
  const { body } = (await query((socket) => {
    socket.write(`HTTP/1.1 200 OK\r\nContent-Length: ${data.length}\r\n\r\n`);
    socket.write(data);
  })) as DataResponse;
  while (body.readableLength < body.readableHighWaterMark) await new Promise((resolve) => setImmediate(resolve));
  const blocks: Uint8Array[] = [];
  const recycled: Uint8Array[] = [];
  for await (const block of body as AsyncIterable<Uint8Array>) {
    const isKept = blocks.length % 2 === 0;
    blocks.push(isKept ? block : Buffer.from(block));
    if (isKept || !recycleBlock(block)) continue;
    recycled.push(block);
    expect([block.length, recycleBlock(block), recycleBlock(new Uint8Array(1))]).toEqual([0, false, false]);
  }
  expect(recycled).not.toHaveLength(0);
  expect(Buffer.concat(blocks).equals(data)).toBe(true);
});
