import type { IncomingMessage, ServerResponse } from 'node:http';
import { digestOf, serveBytes } from './serve-bytes.ts';

/** Returns a deterministic Glance-style image ID for a number. */
export function glanceId(number: number): string {
  return `00000000-0000-4000-8000-${number.toString(16).padStart(12, '0')}`;
}

/** Returns the metadata that Glance 25.1 reports for an active image. */
export function glanceMetadata(id: string, bytes: Uint8Array): Record<string, unknown> {
  return {
    id,
    name: 'vm-shelved',
    status: 'active',
    size: bytes.length,
    disk_format: 'qcow2',
    container_format: 'bare',
    checksum: digestOf('md5', bytes),
    os_hash_algo: 'sha512',
    os_hash_value: digestOf('sha512', bytes),
    created_at: '2026-11-22T07:18:35Z',
  };
}

export interface GlanceLike {
  readonly images: Map<string, Uint8Array>;
  /** Overrides for an image's metadata. An ID that is here but not in `images` is that of a deleted image. */
  readonly fields: Map<string, Record<string, unknown>>;
  readonly answer: (request: IncomingMessage, response: ServerResponse) => void;
}

/**
 * Creates a fake Glance. Without `hasRanges`, it imitates a store that rejects range requests with 400. All other cases
 * are tested against a real Glance.
 */
export function createGlanceLike({ hasRanges = true }: { readonly hasRanges?: boolean } = {}): GlanceLike {
  const images = new Map<string, Uint8Array>();
  const fields: GlanceLike['fields'] = new Map();
  const recordOf = (id: string, bytes: Uint8Array) => ({ ...glanceMetadata(id, bytes), ...fields.get(id) });
  const sendJson = (response: ServerResponse, body: unknown): void =>
    void response.setHeader('content-type', 'application/json').end(JSON.stringify(body));
  const list = (query: URLSearchParams, response: ServerResponse): void => {
    const marker = query.get('marker');
    if (marker !== null && !images.has(marker) && !fields.has(marker)) return void response.writeHead(400).end();
    const records = marker === null ? Array.from(images, ([id, bytes]) => recordOf(id, bytes)) : [];
    const wanted = query.get('visibility') ?? 'all';
    const listed = records.filter(({ visibility }) => [visibility, 'all'].includes(wanted));
    sendJson(response, { images: listed, first: '/v2/images' });
  };
  return {
    images,
    fields,
    answer(request, response) {
      const { pathname, searchParams } = new URL(request.url ?? '', 'http://glance');
      if (pathname === '/v2/images') return list(searchParams, response);
      const [, id = '', isFile] = /^\/v2\/images\/([^/]+)(\/file)?$/.exec(pathname) ?? [];
      const bytes = images.get(id);
      if (!bytes) return void response.writeHead(404).end();
      if (isFile === undefined) return sendJson(response, recordOf(id, bytes));
      if (!hasRanges && request.headers.range !== undefined) return void response.writeHead(400).end();
      const headers = { 'content-md5': digestOf('md5', bytes) };
      serveBytes(request, response, bytes, { headers });
    },
  };
}
