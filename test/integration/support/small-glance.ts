// An in-process fake Glance for tests that need many daemons but no real service. Any token except `LISTING_TOKEN` can
// download images.
import { randomBytes, randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { buffer } from 'node:stream/consumers';
import { imageRef } from '@quarry/content';
import type { ImageKey } from '@quarry/content';
import type { SmallSite } from '@quarry/rig';
import { createGlanceLike, glanceMetadata } from '../../../packages/origin/test/support/glance-like.ts';
import { digestOf, serveBytes } from '../../../packages/origin/test/support/serve-bytes.ts';

export interface GlanceImage {
  readonly id: string;
  readonly bytes: Buffer;
  readonly key: ImageKey;
  readonly visibility: 'public' | 'private';
  /** Overrides for the image metadata, which by default describes a qcow2 image owned by project `a`. */
  readonly fields?: Readonly<Record<string, string>>;
}

export type SmallGlance = Awaited<ReturnType<typeof startSmallGlance>>;
export type Site = SmallSite<SmallGlance>;

/** A token that can list all images but cannot download any. */
export const LISTING_TOKEN = 'may-only-list';

export function imageOfBytes(bytes: Buffer, visibility: GlanceImage['visibility']): GlanceImage {
  const id = randomUUID();
  const hash = { algorithm: 'sha512', value: digestOf('sha512', bytes) } as const;
  return { id, bytes, visibility, key: { ref: imageRef(id), imageBytes: bytes.length, hash } };
}

/** Creates an image of random bytes. An image of up to 128 MiB fits in one pack. */
export function newImage(mebibytes: number, visibility: GlanceImage['visibility'] = 'public'): GlanceImage {
  return imageOfBytes(randomBytes(mebibytes * 2 ** 20), visibility);
}

/** `onUpload` can modify the uploaded data before Glance hashes it. */
export async function startSmallGlance(images: readonly GlanceImage[], onUpload?: (bytes: Buffer) => void) {
  const glance = createGlanceLike();
  const reads = new Map<string, number>();
  const change = ({ id }: Pick<GlanceImage, 'id'>, fields: object | undefined): void =>
    void glance.fields.set(id, { ...glance.fields.get(id), ...fields });
  const store = (id: string, bytes: Buffer, fields: object): void => {
    glance.images.set(id, bytes);
    change({ id }, { ...glanceMetadata(id, bytes), ...fields });
  };
  for (const { id, bytes, visibility, fields } of images) store(id, bytes, { visibility, owner: 'a', ...fields });
  const server = createServer((request, response) => {
    if (request.url === '/') return void response.writeHead(300).end('{"versions": [{"id": "v2.0"}]}');
    if (request.url === '/v2/schemas/image') return void response.end('{"name": "image", "properties": {}}');
    const [, id = ''] = /^\/v2\/images\/([^/]+)\/file/.exec(request.url ?? '') ?? [];
    const stored = glance.images.get(id);
    if (!stored) return glance.answer(request, response);
    if (request.method === 'PUT')
      return void buffer(request).then((bytes) => {
        onUpload?.(bytes);
        if (glance.images.has(id)) store(id, bytes, { disk_format: 'raw' });
        response.writeHead(204).end();
      });
    if (request.headers['x-auth-token'] === LISTING_TOKEN) return void response.writeHead(403).end();
    // The gateway requests this range to check whether the caller is allowed to read the image.
    if (request.headers.range === `bytes=${stored.length}-`) return void response.writeHead(416).end();
    reads.set(id, (reads.get(id) ?? 0) + 1);
    serveBytes(request, response, stored);
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  return {
    url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
    /** Returns the number of requests for an image's data. */
    readsOf: ({ id }: Pick<GlanceImage, 'id'>): number => reads.get(id) ?? 0,
    /** Adds a shelved instance's private snapshot in the `queued` state, and returns its ID. */
    queueSnapshot(): string {
      const id = randomUUID();
      const queued = { status: 'queued', size: null, checksum: null, os_hash_algo: null, os_hash_value: null };
      const fields = { visibility: 'private', owner: 'a', disk_format: 'raw', image_type: 'snapshot' } as const;
      store(id, Buffer.alloc(0), { ...queued, ...fields });
      return id;
    },
    change,
    delete: ({ id }: Pick<GlanceImage, 'id'>): void => void glance.images.delete(id),
    stop: (): void => server.close().closeAllConnections(),
  };
}
