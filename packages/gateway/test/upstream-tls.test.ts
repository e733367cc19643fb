import { execFileSync } from 'node:child_process';
import { createHash, randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import https from 'node:https';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { Readable } from 'node:stream';
import { text } from 'node:stream/consumers';
import { systemClock } from '@quarry/runtime';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { describeWith } from '../../../test/setup/describe-with.ts';
import { createUpstream, type Upstream, type UpstreamOptions } from '../src/index.ts';

describeWith(['openssl'], 'Upstream over TLS', () => {
  let dir: string;
  let server: https.Server;
  let port: number;
  const tokens: (string | undefined)[] = [];
  const certificate = (): string => join(dir, 'certificate.pem');

  beforeAll(async () => {
    dir = mkdtempSync(join(tmpdir(), 'quarry-tls-'));
    const key = join(dir, 'key.pem');
    const keyArgs = [
      '-newkey',
      'ec',
      '-pkeyopt',
      'ec_paramgen_curve:P-256',
      '-nodes',
      '-keyout',
      key,
      '-out',
      certificate(),
    ];
    const named = ['-subj', '/CN=glance', '-addext', 'subjectAltName=DNS:localhost'];
    execFileSync('openssl', ['req', '-x509', '-days', '2', ...keyArgs, ...named], { stdio: 'ignore' });
    server = https.createServer({ key: readFileSync(key), cert: readFileSync(certificate()) }, (request, response) => {
      if (request.url !== '/') tokens.push(request.headers['x-auth-token'] as string | undefined);
      const hash = createHash('sha256');
      let leftBytes = Number(request.headers['x-refuse-after'] ?? Infinity);
      request.on('end', () => response.end(hash.digest('hex')));
      request.on('data', (bytes: Buffer) => {
        hash.update(bytes);
        leftBytes -= bytes.length;
        // Closing with unread data resets the connection.
        if (leftBytes < 0 && !response.headersSent) response.writeHead(413).end('big', () => request.socket.destroy());
      });
    });
    server.listen(0, '127.0.0.1');
    await once(server, 'listening');
    port = (server.address() as AddressInfo).port;
  });

  afterAll(() => {
    server?.closeAllConnections();
    server?.close();
    rmSync(dir, { recursive: true, force: true });
  });

  const clients = ['request', 'get', 'upload'] as const;
  async function query(send: (typeof clients)[number], options: UpstreamOptions): Promise<number> {
    const upstream: Upstream = createUpstream({ clock: systemClock }, options);
    try {
      const request = {
        method: 'GET',
        path: '/v2/images',
        rawHeaders: ['Host', 'some.where.else:9292', 'X-Auth-Token', 'secret'],
        signal: new AbortController().signal,
      };
      const put = { ...request, method: 'PUT', body: Readable.from([Buffer.from('x')]) };
      const answer = await (send === 'upload' ? upstream.request(put) : upstream[send](request));
      answer.body.resume();
      await once(answer.body, 'end');
      return answer.status;
    } finally {
      upstream.close();
    }
  }

  it.for(clients)(
    "connects to a Glance with a trusted CA, regardless of the client's Host header (%s)",
    async (send) => {
      expect(await query(send, { url: `https://localhost:${port}`, caFile: certificate() })).toBe(200);
      expect(tokens.splice(0)).toEqual(['secret']);
    },
  );

  it.for(clients)('does not send the token to a server with an untrusted certificate (%s)', async (send) => {
    await expect(query(send, { url: `https://localhost:${port}` })).rejects.toMatchObject({
      code: 'GATEWAY_GLANCE_UNREACHABLE',
    });
    expect(tokens).toEqual([]);
  });

  it.for(clients)(
    'does not send the token to a server whose certificate is for a different host name (%s)',
    async (send) => {
      await expect(query(send, { url: `https://127.0.0.1:${port}`, caFile: certificate() })).rejects.toMatchObject({
        code: 'GATEWAY_GLANCE_UNREACHABLE',
      });
      expect(tokens).toEqual([]);
    },
  );

  async function upload(blocks: Iterable<Buffer>, rawHeaders: string[] = [], at = port): Promise<[number, string]> {
    const upstream = createUpstream({ clock: systemClock }, { url: `https://localhost:${at}`, caFile: certificate() });
    try {
      const { signal } = new AbortController();
      const body = Readable.from(blocks);
      const answer = await upstream.request({ method: 'PUT', path: '/', rawHeaders, body, signal });
      return [answer.status, await text(answer.body)];
    } finally {
      upstream.close();
    }
  }

  it.for([0, 1, 16_385, 2 ** 20])(
    'delivers every byte of an upload that is sent in blocks of %i bytes',
    async (blockBytes) => {
      const blocks = Array.from({ length: 12 }, () => randomBytes(blockBytes));
      expect(await upload(blocks)).toEqual([200, createHash('sha256').update(Buffer.concat(blocks)).digest('hex')]);
    },
  );

  it.for([0, 70_000, 2 ** 20, 5e6])(
    'receives the error response when Glance rejects an upload after %i bytes and closes the connection',
    async (bytes) => {
      const blocks = Array.from<Buffer>({ length: 1000 }).fill(Buffer.alloc(2 ** 18));
      expect(await upload(blocks, ['X-Refuse-After', String(bytes)])).toEqual([413, 'big']);
    },
  );

  it('fails an upload with GATEWAY_GLANCE_UNREACHABLE if the connection is refused', async () => {
    await expect(upload([Buffer.alloc(1)], [], 1)).rejects.toMatchObject({
      code: 'GATEWAY_GLANCE_UNREACHABLE',
      message: expect.stringContaining('refused') as string,
    });
  });
});

describe('Glance URL validation', () => {
  it.each([
    ['glance:9292', 'http'],
    ['no url', 'not valid'],
    ['ftp://glance', 'http'],
    ['http://user:secret@glance', 'user name'],
    ['http://glance/?a=b', 'query'],
  ])('rejects the invalid Glance URL %s', (url, why) => {
    let error: unknown;
    try {
      createUpstream({ clock: systemClock }, { url });
    } catch (thrown) {
      error = thrown;
    }
    expect(error).toMatchObject({ code: 'GATEWAY_BAD_ADDRESS' });
    expect(String(error)).toContain(why);
    expect(String(error)).not.toContain('secret');
  });

  it('rejects an HTTPS URL if the CA file cannot be read', () => {
    const options = { url: 'https://glance', caFile: '/nowhere/ca.pem' };
    expect(() => createUpstream({ clock: systemClock }, options)).toThrow(
      expect.objectContaining({ code: 'GATEWAY_BAD_ADDRESS' }),
    );
  });
});
