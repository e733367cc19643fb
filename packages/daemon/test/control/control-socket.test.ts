import { chmod, mkdtemp, rm, stat } from 'node:fs/promises';
import http from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import process from 'node:process';
import { createLifecycle } from '@quarry/runtime';
import type { Lifecycle } from '@quarry/runtime';
import { afterEach, beforeEach, expect, test } from 'vitest';
import { createRouteTable } from '../../src/control/handle-control-request.ts';
import type { ControlRoute } from '../../src/control/control-call.ts';
import { serveControl } from '../../src/control/control-server.ts';
import { closeServer, listenForGroup, listenOn } from '../../src/control/sockets.ts';

let directory: string;
let lifecycle: Lifecycle;
beforeEach(async () => {
  directory = await mkdtemp(join(tmpdir(), 'quarry-socket-'));
  lifecycle = createLifecycle();
  const route: ControlRoute = {
    method: 'POST',
    path: '/v1/change',
    role: 'control',
    handle: async () => ({ kind: 'json', value: { isChanged: true } }),
  };
  await serveControl(createRouteTable([route]), join(directory, 's'), lifecycle);
});
afterEach(async () => {
  await lifecycle.close();
  await rm(directory, { recursive: true, force: true });
});

function request(headers: Readonly<Record<string, string>>): Promise<number | undefined> {
  return new Promise((resolve, reject) => {
    const options = { socketPath: join(directory, 's'), path: '/v1/change', method: 'POST', headers };
    http
      .request(options, (answer) => {
        answer.resume();
        answer.on('end', () => resolve(answer.statusCode));
      })
      .on('error', reject)
      .end();
  });
}

test('rejects a control socket path that another daemon is using or that is too long', async () => {
  const serve = (name: string) => serveControl(createRouteTable([]), join(directory, name), lifecycle);
  await expect(serve('s')).rejects.toThrow('another daemon is using');
  await expect(serve('s'.repeat(108))).rejects.toThrow('longer than 107 bytes');
  expect(await request({})).toBe(200);
});

test('the control socket accepts requests from non-browser clients', async () => {
  expect(await request({})).toBe(200);
  expect(await request({ host: 'quarry' })).toBe(200);
});

test('the control socket accepts requests from the web console through a forwarded port', async () => {
  const headers = { host: 'localhost:8080', origin: 'http://localhost:8080', 'sec-fetch-site': 'same-origin' };
  expect(await request(headers)).toBe(200);
  expect(await request({ host: '[::1]:8080', 'sec-fetch-site': 'none' })).toBe(200);
});

test.each([
  ['a cross-site request', { host: 'localhost:8080', 'sec-fetch-site': 'cross-site' }],
  ['a request from a page on another port', { host: 'localhost:8080', 'sec-fetch-site': 'same-site' }],
  [
    'a cross-origin request without a Sec-Fetch-Site header',
    { host: 'localhost:8080', origin: 'https://evil.example' },
  ],
  ['a request from a page with a null origin', { host: 'localhost:8080', origin: 'null' }],
  ['a DNS rebinding request', { host: 'evil.example', origin: 'http://evil.example', 'sec-fetch-site': 'same-origin' }],
  ['a DNS rebinding read over plain HTTP, which has no Origin or Sec-Fetch-Site header', { host: 'evil.example:8080' }],
])('the control socket rejects %s', async (_, headers) => {
  expect(await request(headers)).toBe(403);
});

test('the control socket is inaccessible to other users from the moment it is created', async () => {
  const path = join(directory, 'new');
  const server = http.createServer();
  const umask = process.umask(0);
  try {
    await listenOn(server, path);
    expect((await stat(path)).mode & 0o077).toBe(0);
    expect(process.umask()).toBe(0);
  } finally {
    process.umask(umask);
    await closeServer(server);
  }
  expect((await stat(join(directory, 's'))).mode & 0o777).toBe(0o600);
});

test.each([
  { ofDirectory: 0o777, ofSocket: 0o700 },
  { ofDirectory: 0o2777, ofSocket: 0o770 },
])(
  "the disk writer's socket is accessible to its group only in a setgid directory (%#)",
  async ({ ofDirectory, ofSocket }) => {
    const server = http.createServer();
    const path = join(directory, 'writer');
    await chmod(directory, ofDirectory);
    await listenForGroup(server, path);
    const { mode } = await stat(path);
    await closeServer(server);
    expect(mode & 0o777).toBe(ofSocket);
  },
);
