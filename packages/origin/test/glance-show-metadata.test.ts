// Tests an image's dedup scope and `showMetadata`.
import { imageRef } from '@quarry/content';
import { systemClock } from '@quarry/runtime';
import { afterEach, expect, test } from 'vitest';
import { createGlanceOrigin, type GlanceOrigin } from '../src/index.ts';
import { glanceId, glanceMetadata } from './support/glance-like.ts';
import { startHttpServer } from './support/http-server.ts';
import { serveBytes } from './support/serve-bytes.ts';

const ID = glanceId(1);
const REF = imageRef(ID);
const BYTES = Uint8Array.from({ length: 70_000 }, (_, i) => i * 7);

const closers: (() => Promise<void>)[] = [];
afterEach(async () => {
  for (const close of closers.splice(0).reverse()) await close();
});

/**
 * Starts a fake Glance with one image and returns an origin for it. If `token` is given, only that token can read the
 * image.
 */
async function glance(metadata: object, token?: string): Promise<GlanceOrigin> {
  const server = await startHttpServer((request, response) => {
    if (token !== undefined && request.headers['x-auth-token'] !== token) return void response.writeHead(404).end();
    if (request.url?.endsWith('/file')) return serveBytes(request, response, BYTES, {});
    response.end(JSON.stringify({ ...glanceMetadata(ID, BYTES), ...metadata }));
  });
  const origin = createGlanceOrigin({ clock: systemClock, token: async () => 'own-token' }, { url: server.url });
  closers.push(
    () => server.close(),
    () => origin.close(),
  );
  return origin;
}

test.for([
  [{ visibility: 'public', owner: 'a1b2' }, 'public'],
  [{ visibility: 'community', owner: 'a1b2' }, 'public'],
  [{ visibility: 'shared', owner: 'a1b2' }, 'project:a1b2'],
  [{ visibility: 'private', owner: 'a1b2' }, 'project:a1b2'],
  [{ visibility: 'shared', owner: null }, 'project:unowned'],
  [{ owner: 'a1b2' }, 'project:a1b2'],
] as const)('maps an image with %j to dedup scope %s', async ([metadata, dedupScope]) => {
  const origin = await glance(metadata);
  expect((await origin.describe(REF)).dedupScope).toBe(dedupScope);
});

test('rejects an image whose owner cannot form a valid dedup scope', async () => {
  const origin = await glance({ visibility: 'private', owner: 'a b\n' });
  await expect(origin.describe(REF)).rejects.toMatchObject({ code: 'ORIGIN_BAD_RESPONSE' });
});

test.for(['active', 'queued', 'saving', 'deactivated', 'pending_delete'])(
  'returns the metadata of an image in status %s, and includes the image only if it is readable',
  async (status) => {
    const origin = await glance({ status }, 'own-token');
    const { metadata, image } = await origin.showMetadata(REF);
    expect(metadata).toMatchObject({ ref: REF, status, imageBytes: BYTES.length });
    expect(image).toEqual(status === 'active' ? await origin.describe(REF) : undefined);
  },
);

test('rejects showMetadata if the image is not visible, the ID is invalid, or Glance returns a different image', async () => {
  const hiding = await glance({}, 'theirs');
  await expect(hiding.showMetadata(REF)).rejects.toMatchObject({ code: 'ORIGIN_NOT_FOUND' });
  const origin = await glance({});
  await expect(origin.showMetadata(imageRef(glanceId(2)))).rejects.toMatchObject({ code: 'ORIGIN_BAD_RESPONSE' });
  await expect(origin.showMetadata(imageRef('../tasks'))).rejects.toMatchObject({ code: 'ORIGIN_NOT_FOUND' });
});
