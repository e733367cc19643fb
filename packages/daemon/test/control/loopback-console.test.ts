import { once } from 'node:events';
import { request } from 'node:http';
import type { IncomingMessage } from 'node:http';
import { connect } from 'node:net';
import { createLifecycle, createVirtualClock, silentLogger, systemRandom } from '@quarry/runtime';
import { expect, onTestFinished, test } from 'vitest';
import { createRouteTable } from '../../src/control/answer-control.ts';
import { evictPacks, openConsole } from '../../src/control/control-api.ts';
import { routeOf, view } from '../../src/control/control-call.ts';
import { createLoopbackConsole } from '../../src/control/loopback-console.ts';

function start() {
  const [clock, lifecycle] = [createVirtualClock(), createLifecycle()];
  onTestFinished(() => lifecycle.close());
  const routes = () =>
    createRouteTable([
      routeOf(view('/', { role: 'public' }), () => 'page'),
      routeOf(view('/v1/thing'), () => 'secret'),
      routeOf(evictPacks, () => ({}) as never),
      routeOf(openConsole, () => ({}) as never),
    ]);
  const deps = { routes, clock, random: systemRandom, logger: silentLogger, audit: { refused() {} } };
  return { clock, ...createLoopbackConsole(deps, lifecycle) };
}

async function statusOf({ port, token }: { port: number; token?: string }, line = 'GET /v1/thing', more = {}) {
  const [method, path] = line.split(' ');
  const headers = { ...(token && { authorization: `Bearer ${token}` }), ...more };
  const sent = request({ host: '127.0.0.1', port, method, path, headers, agent: false }).end();
  const [answer] = (await once(sent, 'response')) as [IncomingMessage];
  await once(answer.resume(), 'end');
  return answer.statusCode;
}

test('a token works at once, also through a tunnel with another port, and only within its role', async () => {
  const daemon = start();
  const [looker, changer] = await Promise.all([daemon.open('a', 'view'), daemon.open('b', 'control')]);
  expect(changer.port).toBe(looker.port);
  for (const host of ['127.0.0.1:1234', 'localhost:8080', '[::1]:9'])
    expect(await statusOf(looker, undefined, { host, origin: `http://${host}` })).toBe(200);
  expect(await statusOf(looker, 'POST /v1/gc')).toBe(403);
  expect(await statusOf(changer, 'POST /v1/gc')).toBe(200);
  expect(await statusOf(changer, 'POST /v1/console')).toBe(404);
});

test('other users, other sites and other addresses get no data', async () => {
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
  expect(await statusOf({ port }, 'GET /', { 'sec-fetch-site': 'cross-site' })).toBe(200); // a link
  await expect(once(connect(port, '127.0.0.2'), 'connect')).rejects.toThrow('ECONNREFUSED');
});

test('a second daemon gets another port, and refuses the tokens of the first', async () => {
  const [first, second] = [await start().open('a', 'view'), await start().open('a', 'view')];
  expect(await statusOf(second)).toBe(200);
  expect(await statusOf({ ...second, token: first.token })).toBe(401);
});

test('a token ends after 12 hours, when it is revoked, or after 64 later ones', async () => {
  const daemon = start();
  const [oldest, revoked] = [await daemon.open('a', 'view'), await daemon.open('b', 'view')];
  expect(daemon.revoke('b')).toMatchObject({ name: 'b' });
  expect([await statusOf(oldest), await statusOf(revoked)]).toEqual([200, 401]);
  let latest = oldest;
  for (let made = 0; made < 64; made += 1) latest = await daemon.open('a', 'view');
  await daemon.clock.advance(12 * 3_600_000 - 1);
  expect([await statusOf(oldest), await statusOf(latest)]).toEqual([401, 200]);
  await daemon.clock.advance(1);
  expect(await statusOf(latest)).toBe(401);
});
