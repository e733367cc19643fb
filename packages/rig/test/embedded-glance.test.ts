import { createHash } from 'node:crypto';
import { afterEach, beforeEach, expect, test } from 'vitest';
import { ID, serveGlance, TENANT } from './served-glance.ts';
import type { ServedGlance } from './served-glance.ts';

const BYTES = Uint8Array.from({ length: 300_000 }, (_, i) => (i * 7) % 251);
let served: ServedGlance;

beforeEach(async () => {
  served = await serveGlance(BYTES);
});
afterEach(async () => await served.stop());

const dataOf = async (range?: string): Promise<Response> =>
  await served.request(`/v2/images/${ID}/file`, { headers: range === undefined ? {} : { range } });

test('rejects requests with an invalid token', async () => {
  for (const path of ['/v2/images', `/v2/images/${ID}/file`, '/v2/schemas/image'])
    expect((await served.request(path, { headers: { 'x-auth-token': 'other' } })).status).toBe(401);
});

test("shows another project's image only while it is shared", async () => {
  const post = (path: string, body: object) => served.request(path, { method: 'POST', body: JSON.stringify(body) });
  const show = async (id: string): Promise<number> =>
    (await served.request(`/v2/images/${id}`, { headers: { 'x-auth-token': TENANT.token } })).status;
  await post('/v2/images', { id: 'golden', visibility: 'shared' });
  expect([await show(ID), await show('golden')]).toEqual([200, 404]);
  await post('/v2/images/golden/members', { member: TENANT.project });
  expect(await show('golden')).toBe(200);
  await served.request(`/v2/images/golden/members/${TENANT.project}`, { method: 'DELETE' });
  expect(await show('golden')).toBe(404);
});

test('returns the metadata of known images, and 404 for unknown ones', async () => {
  const sha512 = createHash('sha512').update(BYTES).digest('hex');
  const record = { id: ID, name: 'base', status: 'active', size: 300_000, os_hash_value: sha512 };
  expect(await (await served.request(`/v2/images/${ID}`)).json()).toMatchObject(record);
  expect(await (await served.request('/v2/images')).json()).toMatchObject({ images: [record] });
  expect((await served.request('/v2/images/other')).status).toBe(404);
});

test.for([
  [undefined, 200, 0, 299_999],
  ['bytes=0-99', 206, 0, 99],
  ['bytes=299990-', 206, 299_990, 299_999],
  ['bytes=5-9999999', 206, 5, 299_999],
] as const)('serves image data for the Range header %s', async ([range, status, first, last]) => {
  const response = await dataOf(range);
  expect(response.status).toBe(status);
  if (range !== undefined) expect(response.headers.get('content-range')).toBe(`bytes ${first}-${last}/300000`);
  expect(new Uint8Array(await response.arrayBuffer())).toEqual(BYTES.slice(first, last + 1));
});

test('rejects a range that starts past the end of the image', async () => {
  expect((await dataOf('bytes=300000-')).status).toBe(416);
});

test('interrupts the download partway through in the "truncates" failure mode', async () => {
  served.glance.failing = 'truncates';
  const response = await dataOf();
  expect(response.headers.get('content-length')).toBe('300000');
  await expect(response.arrayBuffer()).rejects.toThrow();
});

test('accepts an image upload once and rejects a second upload', async () => {
  const created = await served.request('/v2/images', { method: 'POST', body: '{"name":"vm-shelved"}' });
  const { id } = (await created.json()) as { readonly id: string };
  const upload = (): Promise<Response> => served.request(`/v2/images/${id}/file`, { method: 'PUT', body: BYTES });
  expect((await upload()).status).toBe(204);
  expect((await upload()).status).toBe(409);
  const response = await served.request(`/v2/images/${id}/file`);
  expect(new Uint8Array(await response.arrayBuffer())).toEqual(BYTES);
});

test('advertises itself as Keystone and reports a token expiry that outlasts a load test', async () => {
  const refused = await served.request('/v2/images', { headers: { 'x-auth-token': 'other' } });
  expect(refused.headers.get('www-authenticate')).toBe(`Keystone uri="${new URL(refused.url).origin}"`);
  const { token } = (await (await served.request('/v3/auth/tokens')).json()) as { token: { expires_at: string } };
  expect(Date.parse(token.expires_at)).toBeGreaterThan(Date.now() + 3_600_000);
});
