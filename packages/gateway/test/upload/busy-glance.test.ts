// Tests Nova's requests before and after an upload while Glance is overloaded, its database lags, or a token expires.
import type { ServerResponse } from 'node:http';
import { systemClock, type Clock } from '@quarry/runtime';
import { expect, onTestFinished, test } from 'vitest';
import { startUploadGateway } from './support/upload-gateway.ts';
import type { UploadMetadata } from './support/upload-glance.ts';

const BYTES = 70_000;
const NOVA = { 'X-OpenStack-Request-ID': 'req-1', 'X-Auth-Token': 'hers', 'X-Service-Token': 'old' };

/** Starts a gateway whose clock advances only when the gateway sleeps. Sleeps return immediately. */
async function start(fields: Partial<UploadMetadata> = { instance_uuid: 'vm', disk_format: 'raw' }) {
  const time = { nowMs: 0, isStopped: false };
  const sleep: Clock['sleep'] = async (ms, options) => {
    await systemClock.sleep(time.isStopped ? 3_600_000 : 0, options);
    time.nowMs += ms;
  };
  const running = await startUploadGateway({
    clock: { ...systemClock, now: () => time.nowMs, sleep },
    publishBytes: -1,
  });
  onTestFinished(() => running.close());
  const metadata = running.glance.add(fields);
  const call = async (method: string, headers = NOVA): Promise<string> =>
    await (await fetch(`${running.url}/v2/images/${metadata.id}`, { method, headers })).text();
  const methods = (): string[] => running.glance.requests.map(({ line }) => line.split(' ')[0] ?? '');
  return { ...running, time, metadata, call, methods };
}

type Fault = (response: ServerResponse, metadata: UploadMetadata) => unknown;
const status =
  (code: number): Fault =>
  (response) =>
    response.writeHead(code).end();
const lagging =
  (state: string): Fault =>
  (response, metadata) =>
    response.end(JSON.stringify({ ...metadata, status: state, size: null, os_hash_algo: null, os_hash_value: null }));
const FAULTS: readonly (readonly [string, Fault])[] = [
  ['a connection reset', (response) => response.socket?.resetAndDestroy()],
  ...[404, 429, 500, 502, 503, 504].map((code) => [`HTTP ${code}`, status(code)] as const),
  ...['queued', 'saving', 'active'].map((state) => [`status ${state} and no hash`, lagging(state)] as const),
];

test('uses only the metadata that Nova fetches before and after an upload, even if the service token was renewed', async () => {
  const { metadata, call, put, uploaded, methods, time } = await start();
  await call('GET');
  time.isStopped = true;
  await put(metadata.id, BYTES, { ...NOVA, 'X-Service-Token': 'new' });
  await call('GET');
  expect([(await uploaded()).seeded, methods()]).toEqual(['seeded', ['GET', 'PUT', 'GET']]);
});

test.for([
  ['by another user', { 'X-Auth-Token': 'his' }, 0],
  ['for another Nova action', { 'X-OpenStack-Request-ID': 'req-2' }, 0],
  ['more than a minute ago', {}, 60_001],
] as const)('does not reuse metadata for an upload if it was fetched %s', async ([, changes, ageMs]) => {
  const { metadata, call, put, uploaded, methods, time } = await start({});
  await call('GET', { ...NOVA, ...changes });
  time.nowMs += ageMs;
  await put(metadata.id, BYTES, NOVA);
  expect([(await uploaded()).seeded, methods()]).toEqual(['seeded', ['GET', 'GET', 'PUT', 'GET']]);
});

test.for(FAULTS)('caches a snapshot even if ten metadata requests after the upload end with %s', async ([, fault]) => {
  const { glance, images, metadata, call, put, uploaded } = await start();
  await call('GET');
  let faults = 10;
  glance.onShow = (response) => {
    faults -= 1;
    if (faults >= 0) fault(response, metadata);
    return faults >= 0;
  };
  expect((await put(metadata.id, BYTES, NOVA)).status).toBe(204);
  expect((await uploaded()).seeded).toBe('seeded');
  expect(images.published.get(metadata.id)?.hash.value).toBe(metadata.os_hash_value);
});

test.for(FAULTS)(
  'gives up caching a snapshot if every metadata request after the upload ends with %s',
  async ([, fault]) => {
    const { glance, images, metadata, call, put, uploaded } = await start();
    await call('GET');
    glance.onShow = (response) => Boolean(fault(response, metadata) ?? true);
    expect((await put(metadata.id, BYTES, NOVA)).status).toBe(204);
    expect([(await uploaded()).reason, images.published.size]).toEqual(['GATEWAY_UPLOAD_REJECTED', 0]);
  },
);

test.for([
  ['fetches the metadata with a new token', 'GET', 'seeded'],
  ['deletes the image', 'DELETE', 'not-seeded'],
] as const)(
  'after the service token expires during an upload, stops waiting for metadata when Nova %s',
  async ([, method, end]) => {
    const { glance, metadata, call, put, uploaded, time } = await start();
    await call('GET');
    time.isStopped = true;
    glance.onShow = (response) =>
      response.req.headers['x-service-token'] === 'old' && Boolean(response.writeHead(401).end());
    await put(metadata.id, BYTES, NOVA);
    await call(method, { ...NOVA, 'X-Service-Token': 'new' });
    expect((await uploaded()).seeded).toBe(end);
  },
);
