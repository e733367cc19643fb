import { expect, test } from 'vitest';
import { GatewayError } from '../src/index.ts';
import type { Preparation, PreparedDisks } from '../src/index.ts';
import { asGlance, bytes, FILE, image, start } from './support/file-gateway.ts';
import { respondAsGlance, ID, imageFixture } from './support/glance-images.ts';
import { openBytes } from './support/memory-images.ts';
import { reply } from './support/scripted-glance.ts';
import type { WireRequest } from './support/scripted-glance.ts';
import { query } from './support/start-gateway.ts';

const SHOW = `/v2/images/${ID}`;
const headers = { 'X-OpenStack-Request-ID': 'req-nova', 'X-Auth-Token': 'secret' };

const disks = (run: Preparation['run']): PreparedDisks => ({ plan: async (planned) => ({ image: planned, run }) });
const placed: Preparation['run'] = async ({ beginResponse }) => {
  beginResponse();
  return true;
};
const qcow2 = { ...image.metadata, disk_format: 'qcow2' };
const withQcow2 = (request: WireRequest): void =>
  request.target === SHOW
    ? reply(request, '200 OK', [['Content-Type', 'application/json']], JSON.stringify(qcow2))
    : asGlance(request);
const show = async (url: string, sent: Record<string, string> = headers): Promise<unknown> =>
  JSON.parse((await query(url, SHOW, { headers: sent })).body.toString());

test('sends Nova metadata without a hash, and an empty body, when its disk is prepared', async () => {
  const { gateway } = await start(asGlance, { preparedDisks: disks(placed) });
  const details = await query(gateway.url, SHOW, { headers });
  const { checksum: _, os_hash_algo: __, os_hash_value: ___, ...rest } = image.metadata;
  expect(JSON.parse(details.body.toString())).toEqual(rest);
  expect(Number(details.headers['content-length'])).toBe(details.body.length);

  const answer = await query(gateway.url, FILE, { headers });
  expect(answer).toMatchObject({ status: 200, isWhole: true, headers: { 'transfer-encoding': 'chunked' } });
  expect([answer.body.length, answer.headers['content-md5']]).toEqual([0, undefined]);
  expect(gateway.served).toMatchObject([{ served: 'prepared', sentBytes: 0, reason: undefined }]);
});

test('reports disk_format raw to Nova once its file has been replaced, even on a freshly started gateway', async () => {
  const { gateway } = await start(withQcow2, { preparedDisks: { plan: async () => 'placed' } });
  expect(await show(gateway.url)).toEqual({ ...qcow2, disk_format: 'raw' });
  expect(await show(gateway.url, { 'X-Auth-Token': 'secret' })).toEqual(qcow2);
});

test.for(['active', 'deactivated'])(
  'reports disk_format raw for a replaced file of an image that is %s',
  async (status) => {
    const { gateway } = await start((request) => reply(request, '200 OK', [], JSON.stringify({ ...qcow2, status })), {
      preparedDisks: { isPlaced: async () => true, plan: () => Promise.reject(new Error('no plan is needed')) },
    });
    expect(await show(gateway.url)).toEqual({ ...qcow2, status, disk_format: 'raw' });
  },
);

test('aborts the download and keeps reporting qcow2 if preparation fails after the headers were sent', async () => {
  const failing: Preparation['run'] = async ({ beginResponse }) => {
    beginResponse();
    throw new Error('the disk writer crashed');
  };
  const { gateway } = await start(withQcow2, { preparedDisks: disks(failing) });
  await show(gateway.url);
  expect(await query(gateway.url, FILE, { headers })).toMatchObject({ status: 200, isWhole: false });
  expect(await show(gateway.url)).toMatchObject({ disk_format: 'qcow2' });
});

test('falls back to sending the image, with Content-Md5 and Content-Length, if the disk cannot be prepared', async () => {
  const { gateway } = await start(asGlance, { preparedDisks: disks(async () => false) });
  gateway.images.onOpen = async (_, options) => openBytes(bytes, options);
  await query(gateway.url, SHOW, { headers });
  const answer = await query(gateway.url, FILE, { headers });
  expect(answer.body.equals(bytes)).toBe(true);
  expect(answer.isWhole).toBe(true);
  expect(answer.headers).toMatchObject({
    'content-md5': image.metadata['checksum'],
    'content-length': `${bytes.length}`,
  });
  expect(gateway.served).toMatchObject([{ served: 'quarry', sentBytes: bytes.length }]);
});

const wrong = Buffer.from(bytes).fill(7, 1000, 1001);

test('does not hash an image that a seeder has signed', async () => {
  const { gateway } = await start(asGlance, { preparedDisks: disks(async () => false) });
  gateway.images.onOpen = async (_, options) => openBytes(wrong, options); // only hashing would detect the corruption
  await query(gateway.url, SHOW, { headers });
  const answer = await query(gateway.url, FILE, { headers });
  expect([answer.isWhole, answer.body.equals(wrong)]).toEqual([true, true]);
});

test('delivers an unsigned image that matches the hash withheld from Nova', async () => {
  const { gateway } = await start(asGlance, { preparedDisks: disks(async () => false) });
  await query(gateway.url, SHOW, { headers });
  const answer = await query(gateway.url, FILE, { headers });
  expect([answer.isWhole, answer.body.equals(bytes)]).toEqual([true, true]);
});

test('aborts the download of an unsigned image that does not match the hash withheld from Nova', async () => {
  const wrongGlance = respondAsGlance({ ...image, bytes: wrong });
  const { gateway } = await start(wrongGlance, { preparedDisks: disks(async () => false) });
  await query(gateway.url, SHOW, { headers });
  const answer = await query(gateway.url, FILE, { headers }).catch(() => undefined); // can fail before the headers
  expect(answer?.isWhole).not.toBe(true);
  expect(answer?.body.length ?? 0).toBeLessThan(bytes.length);
  expect(gateway.served).toMatchObject([{ served: 'interrupted', reason: 'GATEWAY_CONTENT_MISMATCH' }]);
});

test.for([
  ['an image that needs no prepared disk', headers, false],
  ['a client other than Nova', { 'X-Auth-Token': 'secret' }, true],
] as const)('serves unmodified metadata and data for %s', async ([, sent, isExpected]) => {
  const { gateway } = await start(asGlance, {
    preparedDisks: isExpected ? disks(placed) : { plan: async () => undefined },
  });
  gateway.images.onOpen = async (_, options) => openBytes(bytes, options);
  expect(JSON.parse((await query(gateway.url, SHOW, { headers: sent })).body.toString())).toEqual(image.metadata);
  const answer = await query(gateway.url, FILE, { headers: sent });
  expect(answer.headers['content-length']).toBe(`${bytes.length}`);
  expect(answer.body.equals(bytes)).toBe(true);
});

test('keeps the hash and sends the image if Glance has no checksum with which Nova could verify a fallback', async () => {
  const metadata = { ...image.metadata, checksum: null };
  const { gateway } = await start(respondAsGlance({ bytes, metadata }), { preparedDisks: disks(placed) });
  gateway.images.onOpen = async (_, options) => openBytes(bytes, options);
  expect(await show(gateway.url)).toEqual(metadata);
  expect((await query(gateway.url, FILE, { headers })).body.equals(bytes)).toBe(true);
});

test('sends the image instead of preparing a disk if its ID has been reused since the plan was made', async () => {
  let respond = asGlance;
  const { gateway } = await start((request) => respond(request), { preparedDisks: disks(placed) });
  gateway.images.onOpen = async (_, options) => openBytes(wrong, options);
  await show(gateway.url);
  respond = respondAsGlance(imageFixture(wrong));
  // With a different token, the gateway fetches the metadata again.
  const answer = await query(gateway.url, FILE, { headers: { ...headers, 'X-Auth-Token': 'renewed' } });
  expect(answer.body.equals(wrong)).toBe(true);
});

test('does not prepare a disk for a caller that Glance rejects', async () => {
  let requested = 0;
  const prepare = async (): Promise<boolean> => (requested += 1) > 0;
  const answer = (request: WireRequest): void =>
    request.target === FILE
      ? reply(request, '403 Forbidden', [['Content-Type', 'text/html']], 'no')
      : asGlance(request);
  const { gateway } = await start(answer, { preparedDisks: disks(prepare) });
  await query(gateway.url, SHOW, { headers });
  expect((await query(gateway.url, FILE, { headers })).status).toBe(403);
  expect(requested).toBe(0);
});

test('returns an error instead of the metadata if Nova must not download the image', async () => {
  const refusal = new GatewayError('GATEWAY_UPLOAD_REJECTED', 'a stale disk already exists');
  const { gateway } = await start(asGlance, { preparedDisks: { plan: () => Promise.reject(refusal) } });
  const answer = await query(gateway.url, SHOW, { headers });
  expect([answer.status, answer.body.toString()]).toEqual([503, 'a stale disk already exists\n']);
});

test("falls back to a regular download if another client's download denies a preparation exclusive access", async () => {
  const alone: Preparation['run'] = async (options) => {
    try {
      using _alone = options.excludeOthers();
      return await placed(options);
    } catch {
      return false;
    }
  };
  const { gateway } = await start(asGlance, { preparedDisks: disks(alone) });
  const [began, mayEnd] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  gateway.images.onOpen = async (_, options) => {
    gateway.images.onOpen = async (__, next) => openBytes(bytes, next);
    began.resolve();
    await mayEnd.promise;
    return openBytes(bytes, options);
  };
  const other = query(gateway.url, FILE, { headers: { ...headers, 'X-OpenStack-Request-ID': 'req-cinder' } });
  await began.promise;
  await show(gateway.url);
  const answer = await query(gateway.url, FILE, { headers });
  mayEnd.resolve();
  expect([answer.body.equals(bytes), (await other).body.equals(bytes)]).toEqual([true, true]);
});
