// Tests when and how often tokens are requested. test/integration/keystone.test.ts tests against a real Keystone.
import { createVirtualClock } from '@quarry/runtime';
import type { VirtualClock } from '@quarry/runtime';
import { afterEach, beforeEach, expect, test } from 'vitest';
import { createKeystoneTokens } from '../src/index.ts';
import type { KeystoneTokens } from '../src/index.ts';
import { startHttpServer } from './support/http-server.ts';
import type { TestServer } from './support/http-server.ts';

const HOUR_MS = 3_600_000;

let clock: VirtualClock;
let keystone: TestServer;
let tokens: KeystoneTokens;
let password = 'right';
let requested = 0;

beforeEach(async () => {
  [password, requested, clock] = ['right', 0, createVirtualClock()];
  keystone = await startHttpServer((request, response) => {
    requested += 1;
    let body = '';
    request.on('data', (part: Buffer) => (body += part.toString()));
    request.on('end', () => {
      if (!body.includes('right')) return void response.writeHead(401).end('{}');
      const [issued_at, expires_at] = [0, HOUR_MS].map((ms) => new Date(ms).toISOString());
      response.writeHead(201, { 'x-subject-token': `token-${requested}` });
      response.end(JSON.stringify({ token: { issued_at, expires_at } }));
    });
  });
  const read = async () => ({ authUrl: keystone.url, identity: { password }, scope: undefined, who: 'user quarry' });
  tokens = createKeystoneTokens({ clock, read });
});
afterEach(async () => {
  await tokens.close();
  await keystone.close();
});

test('shares one token between concurrent callers and renews it when a tenth of its lifetime remains', async () => {
  expect(await Promise.all([tokens.token(), tokens.token()])).toEqual(['token-1', 'token-1']);
  await clock.advance(0.89 * HOUR_MS);
  expect(await tokens.token()).toBe('token-1');
  await clock.advance(0.02 * HOUR_MS);
  expect(await tokens.token()).toBe('token-2');
});

test('replaces a rejected token only once, however many callers report it', async () => {
  await tokens.token();
  expect(await Promise.all([tokens.token('token-1'), tokens.token('token-1')])).toEqual(['token-2', 'token-2']);
  expect(await tokens.token('token-1')).toBe('token-2');
});

test('waits a minute before retrying a rejected password, but tries a new password immediately', async () => {
  password = 'wrong';
  for (let i = 0; i < 3; i += 1) await expect(tokens.token()).rejects.toMatchObject({ code: 'ORIGIN_UNAUTHORIZED' });
  expect(requested).toBe(1);
  await clock.advance(61_000);
  await expect(tokens.token()).rejects.toMatchObject({ code: 'ORIGIN_UNAUTHORIZED' });
  expect(requested).toBe(2);
  password = 'right';
  expect(await tokens.token()).toBe('token-3');
});
