// Like Nova, each of Quarry's OpenStack clients must pick up a new CA certificate or IP address without a restart.
import dns from 'node:dns';
import { once } from 'node:events';
import { appendFileSync, mkdirSync, mkdtempSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { Readable } from 'node:stream';
import { buffer } from 'node:stream/consumers';
import tls from 'node:tls';
import { imageRef } from '@quarry/content';
import { createUpstream } from '@quarry/gateway';
import { createNovaApi } from '@quarry/nova/host';
import { createGlanceOrigin, createKeystoneTokens } from '@quarry/origin';
import { API_NAME, createCa, startTlsFront, type TestCa } from '@quarry/rig';
import { systemClock as clock } from '@quarry/runtime';
import { afterAll, beforeAll, describe, expect, onTestFinished, test, vi } from 'vitest';
import { glanceId, glanceMetadata } from '../packages/origin/test/support/glance-like.ts';
import { describeWith } from './setup/describe-with.ts';

const ID = glanceId(1);
/** Large enough for the download to use a dedicated connection. */
const BYTES = Buffer.alloc(2 ** 20, 1);
const TOKEN = { issued_at: '2027-01-01T00:00:00Z', expires_at: '2027-01-01T01:00:00Z' };

let connection = 'close';
let requestCount = 0;

/**
 * A fake API whose response is valid for Glance, Keystone and Nova. By default it closes every connection, so that each
 * call reaches the current TLS proxy.
 */
const api = createServer((request, response) => {
  requestCount += 1;
  const record = { ...glanceMetadata(ID, BYTES), token: TOKEN, version: { id: 'v2.1' } };
  const body = request.url?.endsWith('/file') ? BYTES : Buffer.from(JSON.stringify(record));
  const headers = { connection, 'content-length': body.length, 'x-subject-token': 'token' };
  request.resume().once('end', () => response.writeHead(request.method === 'POST' ? 201 : 200, headers).end(body));
});

/** Opens each client once, and returns a function for each way in which the clients connect. */
function openClients(url: string, caFile: string | undefined): Record<string, () => Promise<unknown>> {
  const upstream = createUpstream({ clock }, { url, caFile });
  const origin = createGlanceOrigin({ clock }, { url, caFile });
  const credentials = { authUrl: url, identity: {}, scope: undefined, who: 'quarry' };
  const keystone = createKeystoneTokens({ clock, read: async () => credentials }, { caFile });
  onTestFinished(async () => {
    upstream.close();
    await Promise.all([origin.close(), keystone.close()]);
  });
  const nova = createNovaApi({ url, caFile });
  const get = { method: 'GET', path: `/v2/images/${ID}/file`, rawHeaders: [], signal: new AbortController().signal };
  const put = () => ({ ...get, method: 'PUT', body: Readable.from([Buffer.of(1)]) });
  return {
    'a forwarded Nova request': async () => await buffer((await upstream.request(get)).body),
    'a download': async () => await buffer((await upstream.request({ ...get, data: { bytes: undefined } })).body),
    'an upload': async () => await buffer((await upstream.request(put())).body),
    'a request from the gateway itself': async () => await buffer((await upstream.get(get)).body),
    'a read by the seeder': async () => await buffer(origin.open(await origin.describe(imageRef(ID)), {})),
    Keystone: () => keystone.token('token'),
    'the Nova API': () => nova.check({}),
  };
}

/** Returns the names of the calls that succeed. */
async function findWorking(clients: ReturnType<typeof openClients>): Promise<string[]> {
  const results = await Promise.allSettled(Object.values(clients).map((call) => call()));
  return Object.keys(clients).filter((_, i) => results[i]?.status === 'fulfilled');
}

describeWith(['openssl'], 'OpenStack clients', () => {
  let old: TestCa;
  let next: TestCa;
  let root: string;
  let plainUrl: string;
  beforeAll(async () => {
    old = createCa('old');
    next = createCa('next');
    root = mkdtempSync(join(tmpdir(), 'quarry-changing-'));
    await once(api.listen(0, '127.0.0.1'), 'listening');
    plainUrl = `http://127.0.0.1:${(api.address() as AddressInfo).port}`;
  });
  afterAll(() => {
    api.close();
    rmSync(root, { recursive: true });
  });

  const replaceFile = (path: string, pem: string): void => {
    writeFileSync(`${path}.new`, pem);
    renameSync(`${path}.new`, path);
  };
  const addToDirectory = (path: string, pem: string): void => {
    mkdirSync(path, { recursive: true });
    writeFileSync(join(path, pem === old.pem ? '0000000a.0' : '0000000b.0'), pem);
  };

  test.for([
    ['is appended to caFile', false, appendFileSync],
    ['replaces caFile', false, replaceFile],
    ['is added to the caFile directory', false, addToDirectory],
    ['replaces the system CA bundle', true, replaceFile],
  ] as const)('all clients trust a new CA only once it %s', async ([name, isOfHost, trust]) => {
    const path = join(root, name);
    trust(path, old.pem);
    if (isOfHost) vi.stubEnv('SSL_CERT_FILE', path);
    onTestFinished(() => void vi.unstubAllEnvs());
    await using front = await startTlsFront(plainUrl, old);
    const clients = openClients(front.url, isOfHost ? undefined : path);
    expect(await findWorking(clients)).toEqual(Object.keys(clients));
    await front.restart(next);
    expect(await findWorking(clients)).toEqual([]);
    trust(path, next.pem);
    expect(await findWorking(clients)).toEqual(Object.keys(clients));
  });

  const removals = [
    ['is replaced in caFile', 'file', (path: string) => replaceFile(path, next.pem)],
    ['was the only one in caFile', 'file', (path: string) => writeFileSync(path, '')],
    ['was the only one in the caFile directory', 'directory', (path: string) => rmSync(join(path, '0000000a.0'))],
    ['is replaced in the system CA bundle', 'host', (path: string) => replaceFile(path, next.pem)],
    ['was the only one in the system CA bundle', 'host', (path: string) => writeFileSync(path, '')],
  ] as const;
  describe.for([
    ['resumable TLS sessions', 'close'],
    ['open connections', 'keep-alive'],
  ] as const)('despite %s', ([, header]) => {
    test.for(removals)('no client sends a request after removal of a CA that %s', async ([name, place, remove]) => {
      const path = join(root, `${header} ${name}`);
      (place === 'directory' ? addToDirectory : replaceFile)(path, old.pem);
      if (place === 'host') vi.stubEnv('SSL_CERT_FILE', path);
      connection = header;
      onTestFinished(() => {
        connection = 'close';
        vi.unstubAllEnvs();
      });
      await using front = await startTlsFront(plainUrl, old);
      const clients = openClients(front.url, place === 'host' ? undefined : path);
      expect(await findWorking(clients)).toEqual(Object.keys(clients));
      remove(path);
      requestCount = 0;
      expect(await findWorking(clients)).toEqual([]);
      rmSync(path, { recursive: true });
      expect(await findWorking(clients)).toEqual([]);
      expect(requestCount).toBe(0);
    });
  });

  test.for([
    ["Node's built-in list", false],
    ['the system CA bundle, if caFile is set', true],
  ] as const)('no client trusts a CA that is only in %s', async ([name, hasCaFile]) => {
    const [caFile, bundle] = [join(root, `${name}.pem`), join(root, `${name}.bundle`)];
    writeFileSync(caFile, next.pem);
    writeFileSync(bundle, hasCaFile ? old.pem : '');
    vi.stubEnv('SSL_CERT_FILE', bundle);
    const builtIn = tls.getCACertificates();
    tls.setDefaultCACertificates([old.pem]);
    onTestFinished(() => {
      tls.setDefaultCACertificates(builtIn);
      vi.unstubAllEnvs();
    });
    await using front = await startTlsFront(plainUrl, old);
    expect(await findWorking(openClients(front.url, hasCaFile ? caFile : undefined))).toEqual([]);
  });

  test('all clients keep their CA certificates while caFile is missing', async () => {
    const path = join(root, 'missing');
    writeFileSync(path, old.pem);
    await using front = await startTlsFront(plainUrl, old);
    const clients = openClients(front.url, path);
    for (const change of [() => {}, () => rmSync(path)]) {
      change();
      expect(await findWorking(clients)).toEqual(Object.keys(clients));
    }
  });

  test('all clients follow a host name to its new IP address', async () => {
    let address = '127.0.0.1';
    // Mock the lookup, because a test cannot reconfigure the resolver without root.
    const { lookup, promises } = dns;
    const lookUpLater = promises.lookup;
    vi.spyOn(dns, 'lookup').mockImplementation((_, ...rest) => Reflect.apply(lookup, dns, [address, ...rest]));
    vi.spyOn(promises, 'lookup').mockImplementation(() => lookUpLater(address, { all: true }) as never);
    onTestFinished(() => void vi.restoreAllMocks());
    const path = join(root, 'moving');
    writeFileSync(path, old.pem);
    await using front = await startTlsFront(plainUrl, old);
    const clients = openClients(`https://${API_NAME}:${front.port}`, path);
    expect(await findWorking(clients)).toEqual(Object.keys(clients));
    address = '127.0.0.2';
    await front.restart(old, address);
    expect(await findWorking(clients)).toEqual(Object.keys(clients));
  });

  test('all clients, including new ones, share one DNS lookup and keep working while it hangs', async () => {
    const found = [{ address: '127.0.0.1', family: 4 }];
    const hung = Promise.withResolvers<never>();
    const unshared = vi.spyOn(dns, 'lookup').mockImplementation(() => {});
    const shared = vi.spyOn(dns.promises, 'lookup').mockResolvedValue(found as never);
    onTestFinished(() => {
      hung.resolve(found as never);
      vi.restoreAllMocks();
    });
    const url = plainUrl.replace('127.0.0.1', 'slow.invalid');
    await createNovaApi({ url }).check({});
    shared.mockClear().mockReturnValue(hung.promise);
    for (const clients of [openClients(url, undefined), openClients(url, undefined)])
      expect(await findWorking(clients)).toEqual(Object.keys(clients));
    expect([shared.mock.calls.length, unshared.mock.calls.length]).toEqual([1, 0]);
  });
});
