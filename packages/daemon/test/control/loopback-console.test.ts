import { once } from 'node:events';
import { request } from 'node:http';
import type { IncomingMessage } from 'node:http';
import { connect } from 'node:net';
import { createLifecycle, createVirtualClock, silentLogger, systemRandom } from '@quarry/runtime';
import { expect, onTestFinished, test } from 'vitest';
import type { RefusedAttempt } from '../../src/control/audit-log.ts';
import { query, routeOf, work } from '../../src/control/control-call.ts';
import { createLoopbackConsole } from '../../src/control/loopback-console.ts';

function start() {
  const clock = createVirtualClock();
  const lifecycle = createLifecycle();
  onTestFinished(() => lifecycle.close());
  const changes: unknown[] = [];
  const refusals: RefusedAttempt[] = [];
  const routes = [
    routeOf(query('/', { role: 'public' }), () => 'page'),
    routeOf(query('/v1/thing'), () => 'secret'),
    routeOf(work('/v1/gc'), ({ caller }) => changes.push(caller)),
    routeOf(work('/v1/seed', { isLocalOnly: true }), ({ caller }) => changes.push(caller)),
  ];
  const audit = { refused: (attempt: RefusedAttempt) => void refusals.push(attempt) };
  const loopback = createLoopbackConsole(
    { routes, clock, random: systemRandom, logger: silentLogger, audit },
    lifecycle,
  );
  return { clock, changes, refusals, open: (name: string, role: 'read' | 'control') => loopback.open({ name, role }) };
}

async function statusOf(
  { port, token }: { port: number; token?: string },
  line = 'GET /v1/thing',
  more = {},
  body = '',
) {
  const [method, path] = line.split(' ');
  const headers = { ...(token && { authorization: `Bearer ${token}` }), ...more };
  const sent = request({ host: '127.0.0.1', port, method, path, headers, agent: false }).end(body);
  const [answer] = (await once(sent, 'response')) as [IncomingMessage];
  await once(answer.resume(), 'end');
  return answer.statusCode;
}

test('a console token works immediately, including through a tunnel on another port, but only within its role', async () => {
  const daemon = start();
  const [viewer, operator] = await Promise.all([daemon.open('a', 'read'), daemon.open('b', 'control')]);
  expect(operator.port).toBe(viewer.port);
  for (const host of ['127.0.0.1:1234', 'localhost:8080', '[::1]:9'])
    expect(await statusOf(viewer, undefined, { host, origin: `http://${host}` })).toBe(200);
  expect(await statusOf(viewer, 'POST /v1/gc')).toBe(403);
  expect(await statusOf(operator, 'POST /v1/gc')).toBe(200);
  expect(await statusOf(operator, 'POST /v1/seed')).toBe(404);
  expect(daemon.changes).toEqual([{ via: 'console', name: 'b', role: 'control' }]);
  expect(daemon.refusals).toMatchObject([{ action: 'gc', who: { name: 'a' } }]);
});

test('the console rejects unauthenticated and cross-site requests, and listens only on 127.0.0.1', async () => {
  const session = await start().open('a', 'control');
  const { port } = session;
  expect(await statusOf({ port })).toBe(401);
  expect(await statusOf({ port, token: 'quarry_guess' })).toBe(401);
  for (const headers of [
    { host: 'evil.example' },
    { origin: 'http://evil.example' },
    { 'sec-fetch-site': 'same-site' },
  ])
    expect(await statusOf(session, undefined, headers)).toBe(403);
  expect(await statusOf({ port }, 'GET /', { host: 'evil.example' })).toBe(403);
  expect(await statusOf({ port }, 'GET /', { 'sec-fetch-site': 'cross-site' })).toBe(200); // from a link
  await expect(once(connect(port, '127.0.0.2'), 'connect')).rejects.toThrow('ECONNREFUSED');
});

test('without a valid token, a console request changes nothing and does not reveal whether its path exists', async () => {
  const daemon = start();
  const { port } = await daemon.open('a', 'control');
  for (const authorization of [
    '',
    'Basic bGVuYTpsZW5h',
    `Bearer quarry_${'A'.repeat(43)}`,
    `Bearer ${'q'.repeat(1e4)}`,
  ])
    for (const line of ['POST /v1/gc', 'GET /v1/thing', 'POST /v1/seed', 'POST /v1/nothing'])
      expect(await statusOf({ port }, line, { authorization }), line).toBe(401);
  expect(daemon.changes).toEqual([]);
});

test('the console rejects a request body that is too large or is not a JSON object', async () => {
  const daemon = start();
  const session = await daemon.open('a', 'control');
  const post = (body: string) => statusOf(session, 'POST /v1/gc', {}, body);
  expect(await post(JSON.stringify({ x: 'y'.repeat(2 ** 20) }))).toBe(413);
  expect(await post('[1]')).toBe(400);
  expect(await post('{')).toBe(400);
  expect(daemon.changes).toEqual([]);
});

test("the console's security headers block external resources and cross-origin reads", async () => {
  const { port } = await start().open('a', 'read');
  const { headers } = await fetch(`http://127.0.0.1:${port}/`, { headers: { connection: 'close' } });
  expect(headers.get('content-security-policy')).toContain("default-src 'none'");
  expect(headers.get('cache-control')).toBe('no-store');
  expect(headers.get('x-content-type-options')).toBe('nosniff');
  expect(headers.get('access-control-allow-origin')).toBeNull();
});

test("a second daemon serves its console on another port and rejects the first daemon's tokens", async () => {
  const [first, second] = [await start().open('a', 'read'), await start().open('a', 'read')];
  expect(await statusOf(second)).toBe(200);
  expect(await statusOf({ ...second, token: first.token })).toBe(401);
});

test('a console token expires after 12 hours, or once 64 newer tokens have been issued', async () => {
  const daemon = start();
  const oldest = await daemon.open('a', 'read');
  expect(await statusOf(oldest)).toBe(200);
  let latest = oldest;
  for (let made = 0; made < 64; made += 1) latest = await daemon.open('a', 'read');
  await daemon.clock.advance(12 * 3_600_000 - 1);
  expect([await statusOf(oldest), await statusOf(latest)]).toEqual([401, 200]);
  await daemon.clock.advance(1);
  expect(await statusOf(latest)).toBe(401);
});

test('signing out ends only the token that was used, even if it is read-only', async () => {
  const daemon = start();
  const [leaving, staying] = [await daemon.open('a', 'read'), await daemon.open('a', 'read')];
  expect(await statusOf(leaving, 'POST /v1/console/sign-out')).toBe(200);
  expect([await statusOf(leaving), await statusOf(staying)]).toEqual([401, 200]);
});
