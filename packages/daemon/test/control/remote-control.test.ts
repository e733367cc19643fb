import { once } from 'node:events';
import { chmod, mkdtemp, readFile, rm, stat, writeFile } from 'node:fs/promises';
import { request as plainRequest } from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { connect as connectTls } from 'node:tls';
import { createLifecycle, createVirtualClock, silentLogger, systemRandom } from '@quarry/runtime';
import { afterAll, beforeAll, beforeEach, describe, expect, test } from 'vitest';
import { createWarnings } from '../../src/common/warnings.ts';
import { createRouteTable } from '../../src/control/answer-control.ts';
import type { RefusedAttempt } from '../../src/control/audit-log.ts';
import { makeCertificate } from '../../src/control/certificate.ts';
import type { MadeCertificate } from '../../src/control/certificate.ts';
import { evictPacks, startFetch } from '../../src/control/control-api.ts';
import { routeOf, view } from '../../src/control/control-call.ts';
import { createControlClient } from '../../src/control/control-client.ts';
import { remoteConnection } from '../../src/control/control-connection.ts';
import { serveRemoteControl } from '../../src/control/remote-control.ts';
import { loadTokenTable } from '../../src/control/token-table.ts';
import type { TokenTable } from '../../src/control/token-table.ts';

const lifecycle = createLifecycle();
const clock = createVirtualClock();
let directory: string;
let certificate: MadeCertificate;
let ca: string;
let url: string;
const warnings = createWarnings({ logger: silentLogger });
let tokens: TokenTable;
let looker: string;
let changer: string;
let changes: string[];
let refusals: RefusedAttempt[];
const audit = { refused: (attempt: RefusedAttempt): void => void refusals.push(attempt) };

beforeAll(async () => {
  directory = await mkdtemp(join(tmpdir(), 'quarry-control-'));
  certificate = await makeCertificate({ directory, names: ['localhost', '127.0.0.1'], days: 1 });
  ca = await readFile(certificate.certFile, 'utf8');
  tokens = await loadTokenTable(join(directory, 'tokens.json'), { clock, random: systemRandom, warnings });
  looker = await tokens.create('lena', 'view');
  changer = await tokens.create('carl', 'control');
  const routes = createRouteTable([
    {
      method: 'GET',
      path: '/*',
      role: 'public',
      handle: ({ rest }) => ({ kind: 'bytes', headers: { 'content-type': 'text/html' }, body: `page ${rest}` }),
    },
    routeOf(view('/v1/view/thing'), ({ caller }) => ({ caller })),
    {
      ...evictPacks,
      handle: ({ body: { maxBytes }, caller }) => ({
        kind: 'work',
        run: async () => changes.push(`${JSON.stringify(caller)} ${String(maxBytes)}`),
      }),
    },
    { ...startFetch, handle: () => ({ kind: 'work', run: async () => changes.push('fetch') }) },
  ]);
  const address = await serveRemoteControl(
    { routes, tokens, audit, clock, logger: silentLogger },
    { listen: '127.0.0.1:0', certFile: certificate.certFile, keyFile: certificate.keyFile },
    lifecycle,
  );
  url = `https://${address}`;
});
beforeEach(() => {
  changes = [];
  refusals = [];
});
afterAll(async () => {
  await lifecycle.close();
  await rm(directory, { recursive: true });
});

/** As any HTTPS client would, with no more than is given. */
async function query(
  method: string,
  path: string,
  headers: Readonly<Record<string, string>> = {},
  body = '',
): Promise<{ readonly status: number; readonly headers: Headers; readonly text: string }> {
  const { port } = new URL(url);
  const socket = connectTls({ host: '127.0.0.1', port: Number(port), ca, minVersion: 'TLSv1.3' });
  await once(socket, 'secureConnect');
  const lines = Object.entries({
    host: 'quarry',
    connection: 'close',
    'content-length': String(body.length),
    ...headers,
  });
  socket.end(
    `${method} ${path} HTTP/1.1\r\n${lines.map(([name, value]) => `${name}: ${value}\r\n`).join('')}\r\n${body}`,
  );
  const parts: Buffer[] = [];
  for await (const part of socket as AsyncIterable<Buffer>) parts.push(part);
  const [head = '', ...rest] = Buffer.concat(parts).toString().split('\r\n\r\n');
  const [first = '', ...fields] = head.split('\r\n');
  return {
    status: Number(first.split(' ')[1]),
    headers: new Headers(fields.map((field) => field.split(': ', 2) as [string, string])),
    text: rest.join('\r\n\r\n'),
  };
}

const bearer = (token: string): { authorization: string } => ({ authorization: `Bearer ${token}` });

describe('without the right to', () => {
  test.each([
    ['no token', {}, 401],
    ['an empty authorization', { authorization: '' }, 401],
    ['a wrong token', bearer(`quarry_${'A'.repeat(43)}`), 401],
    ['no bearer token', { authorization: 'Basic bGVuYTpsZW5h' }, 401],
    ['a token of ten kilobytes', bearer('q'.repeat(10_000)), 401],
  ] as const)('%s changes nothing and sees nothing', async (_, headers, status) => {
    for (const [method, path] of [
      ['POST', '/v1/gc'],
      ['GET', '/v1/view/thing'],
      ['POST', '/v1/fetch'],
      ['POST', '/v1/nothing'],
    ] as const) {
      const answer = await query(method, path, headers, '{}');
      expect(answer.status, `${method} ${path}`).toBe(status);
      expect(answer.headers.get('www-authenticate')).toContain('Bearer');
      expect(answer.text).not.toContain('A'.repeat(43));
    }
    expect(changes).toEqual([]);
  });

  test('a token to view may look and not change', async () => {
    const seen = await query('GET', '/v1/view/thing', bearer(looker));
    expect(seen).toMatchObject({ status: 200 });
    expect(JSON.parse(seen.text)).toEqual({
      caller: { via: 'https', token: 'lena', role: 'view', address: '127.0.0.1' },
    });
    const refused = await query('POST', '/v1/gc', bearer(looker), '{}');
    expect(refused.status).toBe(403);
    expect(JSON.parse(refused.text).error.codes).toEqual(['CONTROL_ROLE_FORBIDDEN']);
    expect(changes).toEqual([]);
    expect(refusals).toMatchObject([{ action: 'gc', who: { token: 'lena', address: '127.0.0.1' } }]);
  });

  test('calls that name files are refused over the network, with every token', async () => {
    const answer = await query('POST', '/v1/fetch', bearer(changer), '{}');
    expect(answer.status).toBe(404);
    expect(changes).toEqual([]);
  });

  test('plain HTTP gets no answer', async () => {
    const { port } = new URL(url);
    const request = plainRequest({ host: '127.0.0.1', port, method: 'POST', path: '/v1/gc', headers: bearer(changer) });
    const failed = once(request, 'response').then(
      () => 'answered',
      () => 'refused',
    );
    request.end('{}');
    expect(await failed).toBe('refused');
    expect(changes).toEqual([]);
  });

  test('a client that offers no TLS 1.3 gets no connection', async () => {
    const { port } = new URL(url);
    const socket = connectTls({ host: '127.0.0.1', port: Number(port), ca, maxVersion: 'TLSv1.2' });
    await expect(once(socket, 'secureConnect')).rejects.toThrow(/alert|reset/);
  });

  test('a token that was revoked counts no more at once, and not after a restart', async () => {
    const gone = await tokens.create('gone', 'control');
    expect((await query('POST', '/v1/gc', bearer(gone), '{}')).status).toBe(200);
    await tokens.revoke('gone');
    expect((await query('POST', '/v1/gc', bearer(gone), '{}')).status).toBe(401);
    const again = await loadTokenTable(join(directory, 'tokens.json'), { clock, random: systemRandom, warnings });
    expect(again.find(gone)).toBeUndefined();
    expect(again.find(changer)).toMatchObject({ name: 'carl', role: 'control' });
  });
});

describe('with a token', () => {
  const client = (token: string, proof: { readonly ca?: string; readonly fingerprint?: string }) =>
    createControlClient({ url, token, ...proof });

  test('the client changes what the token may change, by authority or by fingerprint', async () => {
    await client(changer, { ca }).call(evictPacks, { maxBytes: 1 });
    await client(changer, { fingerprint: certificate.fingerprint }).call(evictPacks, { maxBytes: 2 });
    await client(changer, { fingerprint: certificate.fingerprint.replaceAll(':', '').toLowerCase() }).call(evictPacks, {
      maxBytes: 3,
    });
    const caller = '{"via":"https","token":"carl","role":"control","address":"127.0.0.1"}';
    expect(changes).toEqual([`${caller} 1`, `${caller} 2`, `${caller} 3`]);
    await expect(client(looker, { ca }).call(evictPacks, { maxBytes: 4 })).rejects.toMatchObject({
      code: 'CONTROL_REMOTE',
      details: { codes: ['CONTROL_ROLE_FORBIDDEN'] },
    });
  });

  test.each([
    ['a wrong fingerprint', { fingerprint: 'ab'.repeat(32) }],
    ['neither authority nor fingerprint', {}],
  ])('%s: the client sends the token to nobody', async (_, proof) => {
    await expect(client(changer, proof).call(evictPacks, { maxBytes: 1 })).rejects.toMatchObject({
      code: 'CONTROL_CERTIFICATE_MISMATCH',
    });
    expect(changes).toEqual([]);
  });

  test('an authority that signed for another name is not enough', async () => {
    const other = await makeCertificate({ directory: join(directory, 'other'), names: ['elsewhere.example'], days: 1 });
    const closing = createLifecycle();
    const address = await serveRemoteControl(
      { routes: createRouteTable([]), tokens, audit, clock, logger: silentLogger },
      { listen: '127.0.0.1:0', certFile: other.certFile, keyFile: other.keyFile },
      closing,
    );
    const named = { url: `https://${address}`, token: changer, ca: await readFile(other.certFile, 'utf8') };
    await expect(createControlClient(named).call(evictPacks, { maxBytes: 1 })).rejects.toMatchObject({
      code: 'CONTROL_CERTIFICATE_MISMATCH',
    });
    await closing.close();
  });

  test('a URL that is not https, or has a path, is refused before anything is sent', () => {
    for (const bad of ['http://127.0.0.1:1', 'https://127.0.0.1:1/x', 'nonsense', ''])
      expect(() => remoteConnection({ url: bad, token: changer })).toThrow(/https:\/\/host:port/);
    expect(() => remoteConnection({ url, token: changer, fingerprint: 'abc' })).toThrow(/fingerprint/);
  });

  test('a request that is too large, or no JSON object, changes nothing', async () => {
    const large = await query('POST', '/v1/gc', bearer(changer), JSON.stringify({ x: 'y'.repeat(2 << 20) }));
    expect(large.status).toBe(413);
    expect((await query('POST', '/v1/gc', bearer(changer), '[1]')).status).toBe(400);
    expect((await query('POST', '/v1/gc', bearer(changer), '{')).status).toBe(400);
    expect(changes).toEqual([]);
  });
});

test('the page is public, may load nothing from elsewhere, and does not answer for the interface', async () => {
  const page = await query('GET', '/assets/a.js');
  expect(page).toMatchObject({ status: 200, text: 'page assets/a.js' });
  expect(page.headers.get('content-security-policy')).toContain("default-src 'none'");
  expect(page.headers.get('cache-control')).toBe('no-store');
  expect(page.headers.get('x-content-type-options')).toBe('nosniff');
  expect(page.headers.get('access-control-allow-origin')).toBeNull();
  expect((await query('GET', '/v1/unknown')).status).toBe(401);
  expect((await query('GET', '/v1/unknown', bearer(looker))).status).toBe(404);
});

test('tokens are kept as hashes in a file of their owner', async () => {
  const path = join(directory, 'tokens.json');
  const text = await readFile(path, 'utf8');
  expect(text).toContain('carl');
  expect(text).not.toContain(changer);
  expect(text).not.toContain(changer.slice(7));
  expect((await stat(path)).mode & 0o777).toBe(0o600);
  expect((await stat(certificate.keyFile)).mode & 0o777).toBe(0o600);
});

test('a file of tokens, or a key, that others can read is refused', async () => {
  const path = join(directory, 'open.json');
  await writeFile(path, '[]', { mode: 0o640 });
  await chmod(path, 0o640);
  await expect(loadTokenTable(path, { clock, random: systemRandom, warnings })).rejects.toMatchObject({
    code: 'CONTROL_FILE_UNUSABLE',
  });
  const open = await makeCertificate({ directory: join(directory, 'open'), names: ['localhost'], days: 1 });
  await chmod(open.keyFile, 0o644);
  const closing = createLifecycle();
  const options = { listen: '127.0.0.1:0', certFile: open.certFile, keyFile: open.keyFile };
  await expect(
    serveRemoteControl({ routes: createRouteTable([]), tokens, audit, clock, logger: silentLogger }, options, closing),
  ).rejects.toMatchObject({ code: 'CONTROL_FILE_UNUSABLE' });
  await closing.close();
});
