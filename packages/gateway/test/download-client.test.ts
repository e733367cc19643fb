import { connect } from 'node:net';
import { CodedError, unlessAborted } from '@quarry/runtime';
import { expect, test } from 'vitest';
import type { PreparedDisks } from '../src/index.ts';
import { asGlance, bytes, FILE, image, start, until, withData } from './support/file-gateway.ts';
import { respondAsGlance, ID } from './support/glance-images.ts';
import { reply } from './support/scripted-glance.ts';
import { query } from './support/start-gateway.ts';

const SHOW = `/v2/images/${ID}`;
const headers = { 'X-OpenStack-Request-ID': 'req-nova' };

test.for(['SWARM_NOT_SIGNED', 'SWARM_CACHE_MISS'])(
  'does not wait again in the same Nova action after disk preparation ended with %s',
  async (code) => {
    const plan: PreparedDisks['plan'] = async (_, { client }) => {
      const stalled = new CodedError(code, 'the wait has ended');
      await expect(client?.wait(() => Promise.reject(stalled))).rejects.toBe(stalled);
    };
    const { gateway } = await start(asGlance, { preparedDisks: { plan } });
    await query(gateway.url, SHOW, { headers });
    expect((await query(gateway.url, FILE, { headers })).body.equals(bytes)).toBe(true);
    expect(gateway.images.awaited).toHaveLength(0);
    await query(gateway.url, FILE, { headers: { 'X-OpenStack-Request-ID': 'req-next' } });
    expect(gateway.images.awaited).toHaveLength(1);
  },
);

test('does not wait for a signature again when Nova retries a request after a timeout', async () => {
  const { gateway } = await start();
  const ended = Promise.withResolvers<void>();
  gateway.images.onAwaitSignature = (_, options) =>
    unlessAborted(new Promise<void>(() => {}), options).finally(ended.resolve);
  const socket = connect(gateway.port, '127.0.0.1');
  socket.write(`GET ${FILE} HTTP/1.1\r\nHost: g\r\nX-OpenStack-Request-ID: req-nova\r\n\r\n`);
  await until(() => gateway.images.awaited.length === 1);
  socket.destroy();
  await ended.promise;
  expect((await query(gateway.url, FILE, { headers })).body.equals(bytes)).toBe(true);
});

test.for([
  { what: 'supports ranges', glance: asGlance, answers: true },
  { what: 'does not support ranges', glance: respondAsGlance(image, { hasRanges: false }), answers: true },
  { what: 'fails', glance: withData((request) => reply(request, '503 Unavailable', [])), answers: false },
  {
    what: 'sends no data after the headers',
    glance: withData(({ socket }) => void socket.end('HTTP/1.1 206 Partial Content\r\nContent-Length: 1\r\n\r\n')),
    answers: false,
  },
])('probeStore returns $answers for a Glance store that $what', async ({ glance, answers }) => {
  let result: boolean | undefined;
  const plan: PreparedDisks['plan'] = async (_, { client, signal }) => {
    result = await client?.probeStore({ signal });
  };
  const { gateway } = await start(glance, { preparedDisks: { plan } });
  await query(gateway.url, SHOW, { headers });
  expect(result).toBe(answers);
});
