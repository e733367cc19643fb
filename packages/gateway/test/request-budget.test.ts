// Tests which requests the gateway adds to Nova's, and what happens when Glance throttles either kind.
import { imageRef } from '@quarry/content';
import { errorCode, systemClock, type Clock } from '@quarry/runtime';
import { describe, expect, test } from 'vitest';
import type { PreparedDisks } from '../src/index.ts';
import { asGlance, bytes, fail, FILE, image, start, until } from './support/file-gateway.ts';
import { ID } from './support/glance-images.ts';
import { openBroken, openBytes } from './support/memory-images.ts';
import { reply, type WireRequest } from './support/scripted-glance.ts';
import { query } from './support/start-gateway.ts';

const SHOW = `/v2/images/${ID}`;
const BASE = '99999999-8888-7777-6666-555555555555';
const novaHeaders = (token: string, action = token) => ({ 'X-Auth-Token': token, 'X-OpenStack-Request-ID': action });
const NOVA = novaHeaders('anna');

type Kind = 'show' | 'probe' | 'data' | 'base show' | 'base probe' | 'other';
/** A status line and, optionally, a value for `Retry-After`. */
type Refusal = readonly [status: string, retryAfter?: string];
const THROTTLED: Refusal = ['429 Too Many Requests', '60'];

function kindOf({ method, target, headers }: WireRequest): Kind {
  if (method !== 'GET' || !target.startsWith('/v2/images/')) return 'other';
  if (target.includes(BASE)) return target.endsWith('/file') ? 'base probe' : 'base show';
  if (!target.endsWith('/file')) return 'show';
  return headers['range'] === `bytes=${bytes.length}-` ? 'probe' : 'data';
}

/** Starts a gateway that prepares a disk if it can look up the base image. Only its waits for a limit advance the clock. */
async function startSite({ visibility = 'public', prepares = true } = {}) {
  const site = {
    nowMs: 0,
    /** The project that owns the snapshot. */
    owner: 'class',
    refuse: (_kind: Kind, _token: string): Refusal | undefined => undefined,
    beforeBaseShow: async (): Promise<void> => {},
    lookups: 0,
    /** The outcome of each lookup of the base image. */
    found: [] as (boolean | string | undefined)[],
    sent: [] as { readonly kind: Kind; readonly atMs: number }[],
  };
  const reserveAfterMs = 3_600_000;
  const sleep: Clock['sleep'] = async (ms, options) => {
    if (ms === reserveAfterMs) await systemClock.sleep(ms, options);
    else site.nowMs += ms;
  };
  const preparedDisks: PreparedDisks = {
    plan: async (planned) => ({
      image: planned,
      async run({ findAllowed, beginResponse, signal }) {
        site.lookups += 1;
        const found = await findAllowed(imageRef(BASE), { signal }).then(Boolean, errorCode);
        site.found.push(found);
        if (typeof found !== 'boolean') return false;
        beginResponse();
        return true;
      },
    }),
  };
  const answer = async (request: WireRequest): Promise<void> => {
    const kind = kindOf(request);
    site.sent.push({ kind, atMs: site.nowMs });
    if (kind === 'base show') await site.beforeBaseShow();
    const [status, retryAfter] = site.refuse(kind, request.headers['x-auth-token'] ?? '') ?? [];
    const json = (fields: object): void =>
      reply(request, '200 OK', [], JSON.stringify({ ...image.metadata, ...fields }));
    if (status) reply(request, status, retryAfter === undefined ? [] : [['Retry-After', retryAfter]]);
    else if (kind === 'other') reply(request, '200 OK', []);
    else if (kind === 'show') json({ owner: site.owner });
    else if (kind === 'base show') json({ id: BASE, visibility, owner: 'teacher' });
    else if (kind === 'base probe') reply(request, '416 Range Not Satisfiable', []);
    else asGlance(request);
  };
  const clock = { ...systemClock, now: () => site.nowMs, sleep };
  const { gateway } = await start(answer, {
    clock,
    downloadClock: systemClock,
    reserveAfterMs,
    ...(prepares && { preparedDisks }),
  });
  gateway.images.onOpen = async (_, options) => openBytes(bytes, options);
  const get = (path: string, headers: Record<string, string> = NOVA) => query(gateway.url, path, { headers });
  return Object.assign(site, {
    gateway,
    get,
    async download(headers: Record<string, string> = NOVA) {
      await get(SHOW, headers);
      return await get(FILE, headers);
    },
    kinds: (): Kind[] => site.sent.map(({ kind }) => kind),
    timesOf: (wanted: Kind): number[] => site.sent.filter(({ kind }) => kind === wanted).map(({ atMs }) => atMs),
  });
}

describe('a download', () => {
  test('reuses the metadata that Nova has just received, but is still authorized by Glance', async () => {
    const site = await startSite({ prepares: false });
    expect((await site.download()).body.equals(bytes)).toBe(true);
    site.refuse = (kind) => (kind === 'probe' ? ['403 Forbidden'] : undefined);
    expect((await site.download()).status).toBe(403);
    expect(site.kinds()).toEqual(['show', 'probe', 'show', 'probe']);
  });

  test.for([
    ['with another token', novaHeaders('bert', 'anna'), 0],
    ['for another action', novaHeaders('anna', 'other'), 0],
    ['more than five minutes ago', NOVA, 300_001],
  ] as const)('does not reuse metadata that was fetched %s', async ([, headers, ageMs]) => {
    const site = await startSite({ prepares: false });
    await site.get(SHOW, headers);
    site.nowMs += ageMs;
    await site.get(FILE);
    expect(site.kinds()).toEqual(['show', 'show', 'probe']);
  });

  test("is forwarded if the gateway's own metadata request is throttled", async () => {
    const site = await startSite({ prepares: false });
    site.refuse = (kind) => (kind === 'show' ? THROTTLED : undefined);
    for (let i = 0; i < 2; i += 1) expect((await site.get(FILE)).body.equals(bytes)).toBe(true);
    expect([site.kinds(), site.nowMs]).toEqual([['show', 'data', 'data'], 0]);
  });

  test.for(['show', 'data'] as const)('resumes from Glance although its %s request is throttled', async (throttled) => {
    const site = await startSite({ prepares: false });
    site.gateway.images.onOpen = async (_, options) => openBroken(bytes, options, 131_072, fail);
    await site.get(SHOW);
    site.refuse = (kind) => (kind === throttled && site.nowMs < 60_000 ? THROTTLED : undefined);
    expect((await site.get(FILE)).body.equals(bytes)).toBe(true);
    expect(site.timesOf('data')).toEqual(throttled === 'data' ? [0, 60_000] : [0]);
  });
});

describe('the base image of a prepared disk', () => {
  test('is probed for every unshelve, while concurrent unshelves share one metadata request', async () => {
    const site = await startSite();
    site.beforeBaseShow = () => until(() => site.lookups === 5);
    await Promise.all([1, 2, 3, 4, 5].map((n) => site.download(novaHeaders(`user-${n}`))));
    expect([site.timesOf('base show').length, site.timesOf('base probe').length]).toEqual([1, 5]);
    expect(site.found).toEqual([true, true, true, true, true]);
  });

  test.for(['401 Unauthorized', '404 Not Found', '429 Too Many Requests'])(
    "is still found if a shared metadata request ends with %s for another user's token",
    async (status) => {
      const site = await startSite();
      site.beforeBaseShow = () => until(() => site.lookups === 2);
      site.refuse = (kind, token) => (kind === 'base show' && token === 'anna' ? [status] : undefined);
      const first = site.download();
      await until(() => site.lookups === 1);
      await Promise.all([first, site.download(novaHeaders('bert'))]);
      expect(site.found.filter((found) => found === true)).toHaveLength(1);
    },
  );

  test.for(['403 Forbidden', '404 Not Found'])('is not used after a %s, although it is cached', async (status) => {
    const site = await startSite();
    await site.get(`/v2/images/${BASE}`);
    site.refuse = (kind, token) => (kind === 'base probe' && token === 'bert' ? [status] : undefined);
    await site.download();
    await site.download(novaHeaders('bert'));
    expect([site.found, site.timesOf('base show').length]).toEqual([[true, false], 1]);
  });

  test.for([
    { visibility: 'public', owner: 'other', ageMs: 300_000, shows: 1 },
    { visibility: 'public', owner: 'class', ageMs: 300_001, shows: 2 },
    { visibility: 'shared', owner: 'class', ageMs: 0, shows: 1 },
    { visibility: 'shared', owner: 'teacher', ageMs: 0, shows: 1 },
    { visibility: 'shared', owner: 'other', ageMs: 0, shows: 2 },
  ])('needs $shows metadata requests if it is $visibility and project $owner follows after $ageMs ms', async (each) => {
    const site = await startSite(each);
    await site.download();
    Object.assign(site, { owner: each.owner, nowMs: each.ageMs });
    await site.download(novaHeaders('bert'));
    expect(site.timesOf('base show')).toHaveLength(each.shows);
  });

  const refusals: Refusal[] = [THROTTLED, ['429 Too Many Requests'], ['503 Service Unavailable', '60']];
  test.for(refusals.flatMap((refusal) => (['base show', 'base probe'] as const).map((kind) => ({ kind, refusal }))))(
    'is skipped without a retry or a delay if the $kind ends with $refusal',
    async ({ kind: throttled, refusal }) => {
      const site = await startSite();
      site.refuse = (kind, token) => (kind === throttled && token === 'anna' ? refusal : undefined);
      for (let i = 0; i < 2; i += 1) expect((await site.download()).body.equals(bytes)).toBe(true);
      expect(site.timesOf(throttled)).toEqual([0]);
      await site.download(novaHeaders('bert'));
      expect(site.nowMs).toBe(0);

      Object.assign(site, { nowMs: 60_000, refuse() {} });
      await site.download();
      expect(site.found).toEqual(['GATEWAY_THROTTLED', 'GATEWAY_THROTTLED', true, true]);
    },
  );
});

describe('a throttled request of the client', () => {
  test.for(['show', 'probe'] as const)("is repeated after Retry-After if it is Nova's %s", async (throttled) => {
    const site = await startSite({ prepares: false });
    site.refuse = (kind) => (kind === throttled && site.nowMs < 60_000 ? THROTTLED : undefined);
    expect((await site.download()).body.equals(bytes)).toBe(true);
    expect(site.timesOf(throttled)).toEqual([0, 60_000]);
  });

  test.for([
    ['probe', THROTTLED, [0, 60_000, 120_000]],
    ['probe', ['429 Too Many Requests', '121'], [0]],
    ['probe', ['429 Too Many Requests'], [0, 1000, 3000, 7000, 15_000, 31_000, 63_000, 120_000]],
    ['probe', ['503 Service Unavailable', '5'], [0]],
    ['data', THROTTLED, [0, 60_000, 120_000]],
  ] as const)('fails within two minutes if every %s ends with %j', async ([throttled, refusal, times]) => {
    const site = await startSite({ prepares: false });
    site.gateway.images.onOpen = fail;
    site.refuse = (kind) => (kind === throttled ? refusal : undefined);
    expect((await site.download()).status).toBe(Number.parseInt(refusal[0], 10));
    expect(site.sent.filter(({ kind }) => kind !== 'show').slice(throttled === 'data' ? 1 : 0)).toEqual(
      times.map((atMs) => ({ kind: throttled, atMs })),
    );
  });

  test.for([
    ['POST', '/v2/images', 'application/json'],
    ['PATCH', SHOW, 'application/openstack-images-v2.1-json-patch'],
  ] as const)("is repeated with its JSON body if it is Nova's %s", async ([method, path, type]) => {
    const site = await startSite({ prepares: false });
    site.refuse = () => (site.nowMs < 60_000 ? THROTTLED : undefined);
    const headers = { ...NOVA, 'Content-Type': type, 'Content-Length': '2' };
    expect((await query(site.gateway.url, path, { method, headers, body: '[]' })).status).toBe(200);
    expect(site.timesOf('other')).toEqual([0, 60_000]);
  });

  test('is not repeated if the client is not Nova, or if the request has a body that is not JSON', async () => {
    const site = await startSite({ prepares: false });
    site.refuse = (kind) => (kind === 'show' ? undefined : THROTTLED);
    const refused = { status: 429, headers: { 'retry-after': '60' } };
    expect(await site.get(FILE, { 'X-Auth-Token': 'anna' })).toMatchObject(refused);
    expect(await query(site.gateway.url, SHOW, { method: 'PATCH', headers: NOVA, body: '[]' })).toMatchObject(refused);
    expect(site.kinds()).toEqual(['show', 'probe', 'other']);
  });
});
