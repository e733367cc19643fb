import { execFile } from 'node:child_process';
import { once } from 'node:events';
import type { IncomingMessage } from 'node:http';
import { mkdtemp, readFile, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { afterEach, beforeEach, expect, test } from 'vitest';
import {
  curlArguments,
  deleteRequest,
  shelveRequests,
  shelveSnapshot,
  unshelveRequests,
} from '../src/nova/nova-requests.ts';
import { ID, serveGlance, TOKEN } from './served-glance.ts';
import type { ServedGlance } from './served-glance.ts';

const BYTES = Uint8Array.from({ length: 200_000 }, (_, i) => (i * 11) % 253);
let served: ServedGlance;
let scratch: string;
let connections: number;
let seen: IncomingMessage[];

beforeEach(async () => {
  [served, scratch] = await Promise.all([serveGlance(BYTES), mkdtemp(join(tmpdir(), 'quarry-nova-'))]);
  [connections, seen] = [0, []];
  served.glance.server.on('connection', () => (connections += 1));
  served.glance.server.on('request', (request) => seen.push(request));
});
afterEach(async () => {
  await served.stop();
  await rm(scratch, { recursive: true });
});

const run = async (args: readonly string[]): Promise<string> => (await promisify(execFile)('curl', [...args])).stdout;
const requested = (): string[] => seen.map(({ method, url }) => `${method} ${url?.replace(/[0-9a-f-]{36}/, 'ID')}`);

test("sends Nova's unshelve requests and the following deletion over one connection", async () => {
  const file = join(scratch, 'base.part');
  const where = { url: served.url, token: TOKEN, file };
  expect(await run(curlArguments([...unshelveRequests(ID), deleteRequest(ID)], where))).toBe('');
  expect(requested()).toEqual([
    'GET /v2/images/ID',
    'GET /v2/schemas/image',
    'GET /v2/images/ID',
    'GET /v2/images/ID/file',
    'GET /v2/images/ID',
    'GET /v2/schemas/image',
    'DELETE /v2/images/ID',
  ]);
  expect(connections).toBe(1);
  expect(seen.every(({ headers }) => headers['content-type'] === 'application/octet-stream')).toBe(true);
  expect(new Uint8Array(await readFile(file))).toEqual(BYTES);
  expect((await served.request(`/v2/images/${ID}`)).status).toBe(404);
});

test('shelves a snapshot by creating the image, setting its format and uploading it without Content-Length', async () => {
  const file = join(scratch, 'disk');
  await writeFile(file, BYTES);
  const id = await shelveSnapshot(run, { name: 'vm', file, glanceUrl: served.url, token: TOKEN, baseId: ID });
  expect(connections).toBe(2);
  expect(requested()).toEqual([
    'POST /v2/images',
    'GET /v2/images/ID',
    'GET /v2/schemas/image',
    'GET /v2/images/ID',
    'PATCH /v2/images/ID',
    'GET /v2/images/ID',
    'GET /v2/schemas/image',
    'PUT /v2/images/ID/file',
    'GET /v2/images/ID',
  ]);
  expect(await (await served.request(`/v2/images/${id}`)).json()).toMatchObject({
    name: 'vm-shelved',
    visibility: 'private',
    status: 'active',
    base_image_ref: ID,
    size: BYTES.length,
    disk_format: 'raw',
  });
  const put = seen.find(({ method }) => method === 'PUT')?.headers;
  expect(put?.['transfer-encoding']).toBe('chunked');
  expect(put?.['content-length']).toBeUndefined();
  expect(put?.expect).toBeUndefined();
});

test("stops sending Nova's requests after the first HTTP error", async () => {
  served.glance.failing = 'errors';
  const where = { url: served.url, token: TOKEN, file: join(scratch, 'x') };
  await expect(run(curlArguments(unshelveRequests(ID), where))).rejects.toThrow('503');
  expect(requested().at(-1)).toBe('GET /v2/images/ID/file');
});

test('accepts an upload that waits for "100 Continue"', async () => {
  const file = join(scratch, 'disk');
  await writeFile(file, BYTES);
  const { id } = (await (
    await served.request('/v2/images', { method: 'POST', body: '{"disk_format":"raw","container_format":"bare"}' })
  ).json()) as { id: string };
  const args = ['-sv', '--fail', '-T', file, '-H', `X-Auth-Token: ${TOKEN}`, '-H', 'Expect: 100-continue'];
  const continued = once(served.glance.server, 'request');
  const { stderr } = await promisify(execFile)('curl', [
    ...args,
    '-H',
    'Content-Type: application/octet-stream',
    `${served.url}/v2/images/${id}/file`,
  ]);
  await continued;
  expect(stderr).toContain('100 Continue');
});

test('throws if a request sequence transfers image data but no file is given', () => {
  expect(() => curlArguments(shelveRequests(ID), { url: 'http://x', token: 't' })).toThrow(TypeError);
});
