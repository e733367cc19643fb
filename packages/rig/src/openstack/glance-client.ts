import { createReadStream } from 'node:fs';
import { Readable } from 'node:stream';

/** The image metadata fields that tests use, with Glance's field names. */
export interface GlanceImage {
  readonly id: string;
  readonly name: string;
  readonly status: string;
  readonly size: number | null;
  readonly disk_format: string | null;
  readonly os_hash_algo: string | null;
  readonly os_hash_value: string | null;
}

export interface NewGlanceImage {
  readonly name: string;
  readonly diskFormat: 'raw' | 'qcow2';
  /** The image data. If neither `bytes` nor `path` is set, the image stays queued. */
  readonly bytes?: Uint8Array;
  readonly path?: string;
  readonly id?: string;
  /** Additional image attributes and properties, with Glance's field names. */
  readonly more?: Readonly<Record<string, string>>;
}

export interface GlanceClient {
  /** Creates an image, uploads its data if provided, and returns the resulting metadata. */
  createImage(image: NewGlanceImage): Promise<GlanceImage>;
  getImage(id: string): Promise<GlanceImage>;
  deactivate(id: string): Promise<void>;
  reactivate(id: string): Promise<void>;
  delete(id: string): Promise<void>;
}

/** uWSGI rejects HTTP chunks larger than 1 MiB. */
const CHUNK_BYTES = 64 * 1024;

export function* chunksOf(bytes: Uint8Array): Generator<Uint8Array> {
  for (let at = 0; at < bytes.length; at += CHUNK_BYTES) yield bytes.subarray(at, at + CHUNK_BYTES);
}

/** A test client that creates and modifies Glance images. Throws on an unexpected response and never retries. */
export function createGlanceClient(url: string, token?: string): GlanceClient {
  const call = async (
    method: string,
    path: string,
    headers: Record<string, string> = {},
    body?: string | ReadableStream<Uint8Array>,
  ) => {
    const response = await fetch(`${url}/v2/images${path}`, {
      method,
      headers: token === undefined ? headers : { ...headers, 'x-auth-token': token },
      ...(body === undefined ? {} : { body, duplex: 'half' }),
    });
    if (!response.ok) throw new Error(`${method} /v2/images${path}: ${response.status} ${await response.text()}`);
    return response;
  };
  const getImage = async (id: string): Promise<GlanceImage> =>
    (await (await call('GET', `/${id}`)).json()) as GlanceImage;
  return {
    getImage,
    async createImage({ name, diskFormat, bytes, path, id, more }) {
      const formats = { disk_format: diskFormat, container_format: 'bare' };
      const record = { name, ...formats, ...(id === undefined ? {} : { id }), ...more };
      const created = await call('POST', '', { 'content-type': 'application/json' }, JSON.stringify(record));
      const image = (await created.json()) as GlanceImage;
      const source = path === undefined ? bytes && Readable.from(chunksOf(bytes)) : createReadStream(path);
      if (source === undefined) return image;
      // Use chunked transfer encoding without a Content-Length, as Nova does.
      const data = Readable.toWeb(source) as ReadableStream<Uint8Array>;
      await call('PUT', `/${image.id}/file`, { 'content-type': 'application/octet-stream' }, data);
      return await getImage(image.id);
    },
    async deactivate(id) {
      await call('POST', `/${id}/actions/deactivate`);
    },
    async reactivate(id) {
      await call('POST', `/${id}/actions/reactivate`);
    },
    async delete(id) {
      await call('DELETE', `/${id}`);
    },
  };
}
