import { connect } from 'node:net';
import { imageRef, type OpenedImage } from '@quarry/content';
import { createVirtualClock } from '@quarry/runtime';
import { expect, onTestFinished, test } from 'vitest';
import type { PublicImage } from '../src/index.ts';
import { mayBeRebound } from '../src/public/serve-public.ts';
import { start, until } from './support/file-gateway.ts';
import { query } from './support/start-gateway.ts';

test('only a loopback address refuses host names of the internet', () => {
  for (const address of ['127.0.0.1', '::1', '::ffff:127.0.1.1', '10.0.0.1']) {
    for (const host of [undefined, 'localhost:1', '127.0.0.1:1', '[::ffff:127.0.0.1]:1', 'compute-1'])
      expect(mayBeRebound(address, host)).toBe(false);
    for (const host of ['evil.example', 'localhost.evil.example:1', '127.0.0.1.evil.example'])
      expect(mayBeRebound(address, host)).toBe(address !== '10.0.0.1');
  }
});

/** A gateway in which every name is an image with these blocks. */
async function startPublic(blocks: () => Iterable<Uint8Array>, imageBytes: number, maxPublicBodies = 4) {
  const clock = createVirtualClock();
  const names: string[] = [];
  const signals: AbortSignal[] = [];
  const open: PublicImage['open'] = async (_, { signal }): Promise<OpenedImage> => {
    signals.push(signal);
    return { bytes: ReadableStream.from(blocks()), isFromCluster: true, isSigned: true, recycle() {} };
  };
  const find = async (name: string) => {
    names.push(name);
    return [{ version: 'v1', modifiedAtMs: 0, imageBytes, ref: imageRef('one'), open }];
  };
  return {
    ...(await start(undefined, { clock, publicImages: { find }, maxPublicBodies, maxConnections: 16, cutMs: 1e15 })),
    clock,
    names,
    signals,
  };
}

test('only GET and HEAD of /images/NAME stay away from Glance, and only if public images are on', async () => {
  const { gateway, glance, names } = await startPublic(() => [Buffer.from('x')], 1);
  for (const name of ['a%2Fb/c', 'a%20b+%25%C3%BC?x=1']) await query(gateway.url, `/images/${name}`);
  expect(names).toEqual(['a/b/c', 'a b+%ü']);
  expect((await query(gateway.url, '/images/%ff')).status).toBe(400);
  expect((await query(gateway.url, '/images/a', { headers: { host: 'evil.example' } })).status).toBe(403);
  for (const path of ['/', '/images', '/images/', '/v2/images/a']) await query(gateway.url, path);
  await query(gateway.url, '/images/a', { method: 'DELETE' });
  expect(glance.requests).toHaveLength(5);
  const off = await start();
  await query(off.gateway.url, '/images/a');
  expect(off.glance.requests).toHaveLength(1);
});

test('an error in the body breaks the connection', async () => {
  const { gateway } = await startPublic(function* blocks() {
    yield Buffer.alloc(5);
    throw new Error('the disk failed');
  }, 10);
  const { isWhole } = await query(gateway.url, '/images/a').catch(() => ({ isWhole: false }));
  expect(isWhole).toBe(false);
  await gateway.close();
  expect(gateway.served).toMatchObject([{ served: 'cut', message: 'the disk failed' }]);
  expect(gateway.downloads.records()).toMatchObject([{ result: 'failed', message: 'the disk failed' }]);
});

test('many ranges are reported as one download', async () => {
  const { gateway, signals } = await startPublic(() => [Buffer.from('x')], 10);
  for (const at of [0, 4, 2]) await query(gateway.url, '/images/a', { headers: { range: `bytes=${at}-${at}` } });
  await until(() => signals.every(({ aborted }) => aborted));
  await gateway.close();
  expect(gateway.served).toMatchObject([{ image: 'one', sentBytes: 3, bytesBySource: { local: 3 } }]);
  expect(gateway.downloads.recent()).toMatchObject([{ image: 'one', bytesBySource: { local: 3 } }]);
  expect(gateway.downloads.running()).toEqual([]);
});

test('a client that does not read loses its place to one that waits', async () => {
  const block = Buffer.alloc(2 ** 20);
  const endless = function* endless() {
    for (;;) yield block;
  };
  const { gateway, clock, names, signals } = await startPublic(endless, 2 ** 40, 1);
  for (const count of [1, 2]) {
    const socket = connect(gateway.port, '127.0.0.1').on('error', () => {});
    onTestFinished(() => void socket.destroy());
    socket.write('GET /images/a HTTP/1.1\r\n\r\n');
    await until(() => names.length === count);
  }
  expect(signals).toHaveLength(1);
  while (signals.length < 2) {
    await clock.advance(1000);
    await new Promise(setImmediate);
  }
  expect(signals[0]?.aborted).toBe(true);
});

test('downloads without a token leave half of the connections to Nova', async () => {
  const block = Buffer.alloc(2 ** 20);
  const endless = function* endless() {
    for (;;) yield block;
  };
  const { gateway, names } = await startPublic(endless, 2 ** 40, 1);
  for (let count = 1; count <= 8; count += 1) {
    const socket = connect(gateway.port, '127.0.0.1').on('error', () => {});
    onTestFinished(() => void socket.destroy());
    socket.write('GET /images/a HTTP/1.1\r\n\r\n');
    await until(() => names.length === count);
  }
  expect((await query(gateway.url, '/images/a')).status).toBe(503);
  expect((await query(gateway.url, '/images/a', { method: 'HEAD' })).status).toBe(200);
});

test('a client cannot make a line of the log long', async () => {
  const { gateway } = await startPublic(() => [Buffer.from('x')], 1);
  await query(gateway.url, '/images/a', { headers: { 'user-agent': 'a'.repeat(10_000) } });
  await gateway.close();
  expect(gateway.served[0]?.userAgent).toHaveLength(200);
});
