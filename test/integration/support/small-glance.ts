// An in-process fake Glance for tests that need many daemons but no real service. Any token except `LISTING_TOKEN` can
// download images.
import { randomBytes, randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { buffer } from 'node:stream/consumers';
import { imageRef } from '@quarry/content';
import type { ImageKey } from '@quarry/content';
import { glanceMetadata } from '../../../packages/origin/test/support/glance-like.ts';
import { digestOf, serveBytes } from '../../../packages/origin/test/support/serve-bytes.ts';

export interface GlanceImage {
  readonly id: string;
  readonly bytes: Buffer;
  readonly key: ImageKey;
  readonly visibility: 'public' | 'private';
  /** Overrides for the image metadata, which by default describes a qcow2 image owned by project `a`. */
  readonly fields?: Readonly<Record<string, string>>;
}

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
  const entries = new Map(
    images.map(({ id, bytes, visibility, fields }) => {
      const record = { ...glanceMetadata(id, bytes), visibility, owner: 'a', ...fields };
      return [id, { bytes, record, reads: 0 }];
    }),
  );
  const deleted = new Set<string>();
  const sendJson = (response: ServerResponse, body: unknown): void =>
    void response.setHeader('content-type', 'application/json').end(JSON.stringify(body));
  const list = (query: URLSearchParams, response: ServerResponse): void => {
    const marker = query.get('marker');
    if (marker !== null && !entries.has(marker) && !deleted.has(marker)) return void response.writeHead(400).end();
    const records = marker === null ? Array.from(entries.values(), ({ record }) => record) : [];
    const wanted = query.get('visibility') ?? 'all';
    sendJson(response, { images: records.filter(({ visibility }) => [visibility, 'all'].includes(wanted)) });
  };
  const server = createServer((request, response) => {
    const { pathname, searchParams } = new URL(request.url ?? '', 'http://glance');
    if (pathname === '/') return void response.writeHead(300).end('{"versions": [{"id": "v2.0"}]}');
    if (pathname === '/v2/images') return list(searchParams, response);
    const [, id = '', isFile] = /^\/v2\/images\/([^/]+)(\/file)?/.exec(pathname) ?? [];
    const entry = entries.get(id);
    if (!entry) return void response.writeHead(404).end();
    if (!isFile) return sendJson(response, entry.record);
    if (request.method === 'PUT')
      return void buffer(request).then((bytes) => {
        onUpload?.(bytes);
        entry.bytes = bytes;
        Object.assign(entry.record, glanceMetadata(id, bytes), { disk_format: 'raw' });
        response.writeHead(204).end();
      });
    if (request.headers['x-auth-token'] === LISTING_TOKEN) return void response.writeHead(403).end();
    // The gateway requests this range to check whether the caller is allowed to read the image.
    if (request.headers.range === `bytes=${entry.bytes.length}-`) return void response.writeHead(416).end();
    entry.reads += 1;
    serveBytes(request, response, entry.bytes, {});
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  return {
    url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
    /** Returns the number of requests for an image's data. */
    readsOf: ({ id }: Pick<GlanceImage, 'id'>): number => entries.get(id)?.reads ?? 0,
    /** Adds a shelved instance's private snapshot in the `queued` state, and returns its ID. */
    queueSnapshot(): string {
      const id = randomUUID();
      const bytes = Buffer.alloc(0);
      const queued = { status: 'queued', size: null, checksum: null, os_hash_algo: null, os_hash_value: null };
      const fields = { visibility: 'private', owner: 'a', disk_format: 'raw', image_type: 'snapshot' } as const;
      entries.set(id, { bytes, record: { ...glanceMetadata(id, bytes), ...queued, ...fields }, reads: 0 });
      return id;
    },
    change: ({ id }: Pick<GlanceImage, 'id'>, fields: GlanceImage['fields']): void =>
      void Object.assign(entries.get(id)?.record ?? {}, fields),
    delete({ id }: Pick<GlanceImage, 'id'>): void {
      entries.delete(id);
      deleted.add(id);
    },
    stop: (): void => server.close().closeAllConnections(),
  };
}
