import { once } from 'node:events';
import http from 'node:http';
import type { AddressInfo } from 'node:net';
import { createVirtualClock, silentLogger } from '@quarry/runtime';
import { afterEach, beforeEach, describe, expect, test } from 'vitest';
import { createGateway, type Gateway } from '../src/create-gateway.ts';
import type { GatewayObserver, ImageService } from '../src/ports.ts';

const unexpected = (): never => {
  throw new Error('unexpected image operation');
};
const images: ImageService = { open: unexpected, ingest: unexpected, forget: unexpected, limit: unexpected };
const observer: GatewayObserver = { answered: () => {}, served: unexpected, uploaded: unexpected };

let glance: http.Server;
let requested: string[];
let gateway: Gateway;
let port: number;
beforeEach(async () => {
  requested = [];
  glance = http.createServer((request, response) => {
    requested.push(`${request.method} ${request.url}`);
    response.writeHead(405, { 'content-type': 'text/plain' }).end();
  });
  await once(glance.listen(0, '127.0.0.1'), 'listening');
  const url = `http://127.0.0.1:${(glance.address() as AddressInfo).port}`;
  const deps = { images, observer, clock: createVirtualClock(), logger: silentLogger };
  gateway = createGateway(deps, { glance: { url } });
  ({ port } = await gateway.listen({ host: '127.0.0.1', port: 0 }));
});
afterEach(async () => {
  await gateway.close({ graceMs: 0 });
  glance.close();
  glance.closeAllConnections();
});

function statusOf(headers: Record<string, string>, path = '*'): Promise<number | undefined> {
  return new Promise((resolve, reject) => {
    const options = { host: '127.0.0.1', port, method: 'OPTIONS', path, headers };
    http
      .request(options, (response) => response.resume().on('end', () => resolve(response.statusCode)))
      .on('error', reject)
      .end();
  });
}

describe('OPTIONS health probe', () => {
  test('responds to OPTIONS with Max-Forwards: 0 without contacting Glance', async () => {
    expect(await statusOf({ 'Max-Forwards': '0' })).toBe(200);
    expect(await statusOf({ 'Max-Forwards': '0' }, '/v2/images')).toBe(200);
    expect(requested).toEqual([]);
  });

  test('forwards OPTIONS to Glance if Max-Forwards is absent or nonzero', async () => {
    expect(await statusOf({}, '/v2/images')).toBe(405);
    expect(await statusOf({ 'Max-Forwards': '1' }, '/v2/images')).toBe(405);
    expect(requested).toEqual(['OPTIONS /v2/images', 'OPTIONS /v2/images']);
  });

  test('responds to OPTIONS with Max-Forwards: 0 while Glance is unresponsive', async () => {
    glance.removeAllListeners('request');
    const waiting = statusOf({}, '/v2/images').catch(() => undefined);
    expect(await statusOf({ 'Max-Forwards': '0' })).toBe(200);
    glance.closeAllConnections();
    await waiting;
  });
});
