import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { imageRef } from '@quarry/content';
import { systemClock } from '@quarry/runtime';
import { expect, onTestFinished, test } from 'vitest';
import { createGlanceOrigin } from '../src/glance-origin.ts';
import { glanceId, glanceMetadata } from './support/glance-like.ts';

test.for([
  [1, 'present'],
  [Infinity, 'deleted'],
] as const)('reports an image that is a valid list marker but returns 404 %d times as %s', async ([misses, kind]) => {
  const id = glanceId(1);
  let shows = 0;
  await using server = createServer(({ url = '' }, response) => {
    if (url.includes('marker=')) return void response.writeHead(url.endsWith(id) ? 200 : 400).end();
    shows += 1;
    response.writeHead(shows > misses ? 200 : 404, { 'content-type': 'application/json', connection: 'close' });
    response.end(JSON.stringify(glanceMetadata(id, new Uint8Array(1))));
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const glance = createGlanceOrigin({ clock: systemClock }, { url });
  onTestFinished(() => glance.close());
  expect(await glance.presenceOf(imageRef(id))).toMatchObject({ kind });
});
