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
  readonly answer: (request: IncomingMessage, response: ServerResponse) => void;
}

/**
 * Creates a fake Glance. Without `hasRanges`, it imitates a store that rejects range requests with 400. All other cases
 * are tested against a real Glance.
 */
export function createGlanceLike({ hasRanges = true }: { readonly hasRanges?: boolean } = {}): GlanceLike {
  const images = new Map<string, Uint8Array>();
  return {
    images,
    answer(request, response) {
      const [, id = '', isFile] = /^\/v2\/images\/([^/?]+)(\/file)?$/.exec(request.url ?? '') ?? [];
      if (request.url?.startsWith('/v2/images?')) {
        const listings = [...images].map(([each, bytes]) => glanceMetadata(each, bytes));
        return void response.end(JSON.stringify({ images: listings, first: '/v2/images' }));
      }
      const bytes = images.get(id);
      if (!bytes) return void response.writeHead(404).end();
      if (isFile === undefined) return void response.end(JSON.stringify(glanceMetadata(id, bytes)));
      if (!hasRanges && request.headers.range !== undefined) return void response.writeHead(400).end();
      const headers = { 'content-md5': digestOf('md5', bytes) };
      serveBytes(request, response, bytes, { headers });
    },
  };
}
