import { mkdtemp, readFile, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, test } from 'vitest';
import { curlArguments, startCurl, unshelveRequests } from '../src/nova/nova-requests.ts';
import { ID, serveGlance, TOKEN } from './served-glance.ts';
import type { ServedGlance } from './served-glance.ts';

const BYTES = Uint8Array.from({ length: 200_000 }, (_, i) => (i * 11) % 253);
const here = { name: 'here', address: '127.0.0.1', zone: undefined, prefix: [] };
let served: ServedGlance;
let scratch: string;

beforeEach(async () => {
  [served, scratch] = await Promise.all([serveGlance(BYTES), mkdtemp(join(tmpdir(), 'quarry-curl-'))]);
});
afterEach(async () => {
  await served.stop();
  await rm(scratch, { recursive: true });
});

test('sends no requests from a pre-started curl until it receives its arguments', async ({ signal }) => {
  let requested = 0;
  served.glance.server.on('request', () => (requested += 1));
  const client = startCurl(here, { signal });
  const file = join(scratch, 'a "file" with \\ in its name');
  expect(requested).toBe(0);
  await client(curlArguments(unshelveRequests(ID), { url: served.url, token: TOKEN, file }), {
    signal,
  });
  expect(requested).toBe(6);
  expect(new Uint8Array(await readFile(file))).toEqual(BYTES);
});

test('reports errors from a pre-started curl, and stops it when either abort signal fires', async ({ signal }) => {
  await expect(startCurl(here, { signal })(['--fail', `${served.url}/v2/images/${ID}`], { signal })).rejects.toThrow(
    /curl exited with 22: .*401/s,
  );
  const host = new AbortController();
  served.glance.server.removeAllListeners('request').on('request', () => host.abort(new Error('the host was killed')));
  await expect(startCurl(here, { signal })([served.url], host)).rejects.toThrow('the host was killed');
  const storm = new AbortController();
  const unused = startCurl(here, storm);
  storm.abort(new Error('the load test has finished'));
  await expect(unused([served.url], { signal })).rejects.toThrow('the load test has finished');
});
