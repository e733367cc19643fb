import { systemClock } from '@quarry/runtime';
import { expect, onTestFinished, test } from 'vitest';
import { createGlanceOrigin } from '../src/index.ts';
import { createGlanceLike } from './support/glance-like.ts';
import { BYTES, failureOf, ID, REF } from './support/glance-subject.ts';
import { startHttpServer } from './support/http-server.ts';
import { readAll } from './support/scratch.ts';

const THROTTLED = { code: 'ORIGIN_UNAVAILABLE', canRetry: true, details: { status: 429 } };

/** Starts a Glance that allows `limit.perMinute` requests, and an origin whose clock advances only when it sleeps. */
async function start(perMinute: number, headers: Record<string, string> = { 'retry-after': '60' }) {
  const limit = { perMinute, nowMs: 0 };
  const glance = createGlanceLike();
  glance.images.set(ID, BYTES);
  const allowedAtMs: number[] = [];
  const refusedAtMs: number[] = [];
  const server = await startHttpServer((request, response) => {
    const isAllowed = allowedAtMs.filter((atMs) => atMs > limit.nowMs - 60_000).length < limit.perMinute;
    (isAllowed ? allowedAtMs : refusedAtMs).push(limit.nowMs);
    if (isAllowed) glance.answer(request, response);
    else response.writeHead(429, headers).end();
  });
  const clock = { ...systemClock, now: () => limit.nowMs, sleep: async (ms: number) => void (limit.nowMs += ms) };
  const origin = createGlanceOrigin({ clock }, { url: server.url });
  onTestFinished(async () => {
    await origin.close();
    await server.close();
  });
  return { origin, limit, refusedAtMs };
}

test('fails lookups and listings without a request until Retry-After has passed', async () => {
  const { origin, limit, refusedAtMs } = await start(0);
  for (const nowMs of [0, 1, 59_999]) {
    limit.nowMs = nowMs;
    expect(await failureOf(origin.describe(REF))).toMatchObject(THROTTLED);
    expect(await failureOf(origin.presenceOf(REF))).toMatchObject(THROTTLED);
    expect(await failureOf(Array.fromAsync(origin.listMetadata()))).toMatchObject(THROTTLED);
  }
  expect([refusedAtMs, origin.isThrottled()]).toEqual([[0], true]);
  Object.assign(limit, { nowMs: 60_000, perMinute: 1 });
  expect([(await origin.describe(REF)).ref, origin.isThrottled()]).toEqual([REF, false]);
});

test('finishes a listing that needs more requests than the limit allows', async () => {
  const { origin, refusedAtMs } = await start(1);
  expect(await Array.fromAsync(origin.listMetadata())).toHaveLength(1);
  expect(refusedAtMs).toEqual([0]);
});

test('waits for the limit before it reads image data', async () => {
  const { origin, limit, refusedAtMs } = await start(1);
  expect(await readAll(origin.open(await origin.describe(REF)))).toHaveLength(BYTES.length);
  expect([refusedAtMs, limit.nowMs]).toEqual([[0], 60_000]);
});

test('backs off exponentially without Retry-After, and gives up a read within two minutes', async () => {
  const { origin, limit, refusedAtMs } = await start(1, {});
  const image = await origin.describe(REF);
  limit.perMinute = 0;
  expect(await failureOf(readAll(origin.open(image)))).toMatchObject(THROTTLED);
  expect(refusedAtMs).toEqual([0, 1000, 3000, 7000, 15_000, 31_000, 63_000]);
});
