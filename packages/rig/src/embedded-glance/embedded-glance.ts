/**
 * A stand-in for Glance. It implements the subset of the Image API v2 that Nova and Quarry use in a load test, plus one
 * Nova API call. Unless `projects` is set, it accepts a single token, which can access every image.
 */
import { randomUUID } from 'node:crypto';
import { createReadStream } from 'node:fs';
import { rm } from 'node:fs/promises';
import { createServer } from 'node:http';
import type { IncomingMessage, Server, ServerResponse } from 'node:http';
import { createServer as createTlsServer } from 'node:https';
import { join } from 'node:path';
import { json } from 'node:stream/consumers';
import { pipeline } from 'node:stream/promises';
import type { Clock } from '@quarry/runtime';
import { counted } from '../system/counted.ts';
import { activate, newRecord, type ImageJson } from './image-json.ts';
import { hashUpload, storeUpload } from './uploads.ts';
import { withWorkers } from './worker-pool.ts';

/** Failure mode for image downloads. `works` means that no failure is injected. */
export type GlanceFailure = 'works' | 'errors' | 'hangs' | 'truncates';

export interface EmbeddedGlanceOptions {
  /** The token that requests must send in the X-Auth-Token header. */
  readonly token: string;
  /** Project IDs by token. A project can access only public images, its own, and those shared with it. */
  readonly projects?: ReadonlyMap<string, string>;
  /** Holds one file per image, named after the image ID. */
  readonly storeDirectory: string;
  /** Delay before the first byte of a range response. */
  readonly readDelayMs: number;
  /** If false, range requests are rejected, as with a Ceph, S3 or Swift backend. Defaults to true. */
  readonly hasRanges?: boolean;
  /** Number of API workers (see `withWorkers`). Unlimited by default. */
  readonly workers?: number | undefined;
  /** Called whenever image data is read from the store. */
  readonly onRead?: (id: string, bytes: number) => void;
  /**
   * Overrides the fields that the Nova API returns for an instance with a snapshot. Return undefined to keep the
   * default, which reports the instance as being unshelved.
   */
  readonly stateOf?: (instance: string) => object | undefined;
  /** Serves HTTPS with this key and certificate. */
  readonly tls?: { readonly key: Buffer; readonly cert: Buffer } | undefined;
  /** Replaces the store, for images that are too large to keep. Range requests are then rejected. */
  readonly generated?: GeneratedStore;
  /** Images that exist at startup. */
  readonly images: readonly EmbeddedImage[];
}

/** A store that only hashes uploads, because it can produce each image's data again. */
export interface GeneratedStore {
  readonly algorithm: 'sha256' | 'sha512';
  read(id: string): Iterable<Uint8Array>;
}

export interface EmbeddedImage {
  readonly id: string;
  readonly name: string;
  readonly sizeBytes: number;
  /** Hex-encoded. */
  readonly sha512: string;
  readonly visibility: 'public' | 'private';
  /** Disk format. Defaults to raw. */
  readonly format?: string;
  readonly md5?: string;
  /** Additional image metadata. */
  readonly properties?: Readonly<Record<string, unknown>>;
}

export interface EmbeddedGlance {
  /** The caller must call `listen` on the server. */
  readonly server: Server;
  failing: GlanceFailure;
  /** Creates an image's metadata without a request. Its status is `queued`, unless `properties` set another. */
  add(this: void, id: string, properties: Readonly<Record<string, unknown>>): ImageJson;
}

const TOKEN_TTL_MS = 86_400_000;

/**
 * By default, every instance is reported as being unshelved from its latest snapshot. A flavor with a disk size of 0
 * accepts a snapshot of any size.
 */
const UNSHELVING = {
  'OS-EXT-STS:vm_state': 'shelved_offloaded',
  'OS-EXT-STS:task_state': 'spawning',
  flavor: { disk: 0 },
};

export function createEmbeddedGlance(
  { clock }: { readonly clock: Pick<Clock, 'after' | 'sleep' | 'wallMs'> },
  options: EmbeddedGlanceOptions,
): EmbeddedGlance {
  const { token, projects, storeDirectory, readDelayMs, workers, onRead, stateOf, images, tls, generated } = options;
  const hasRanges = !generated && options.hasRanges !== false;
  const owner = randomUUID().replaceAll('-', '');
  const records = new Map<string, ImageJson>();
  /**
   * IDs of deleted images. Glance still accepts them as pagination markers, and seeders rely on that to confirm a
   * deletion.
   */
  const deleted = new Set<string>();
  /** One entry, `IMAGE/PROJECT`, for each project that an image is shared with. */
  const members = new Set<string>();
  const isVisible = ({ id, owner, visibility }: ImageJson, project: string | undefined): boolean =>
    project === undefined || visibility === 'public' || owner === project || members.has(`${id}/${project}`);
  const add = (id: string, properties: Readonly<Record<string, unknown>>): ImageJson => {
    const record = newRecord(id, clock.wallMs(), { owner, ...properties });
    records.set(id, record);
    return record;
  };
  for (const { id, name, visibility, sizeBytes, sha512, format = 'raw', md5: checksum = null, properties } of images) {
    const fields = { name, visibility, checksum, disk_format: format, container_format: 'bare', ...properties };
    activate(add(id, fields), sizeBytes, sha512);
  }

  const timeouts = { keepAliveTimeout: 0, requestTimeout: 0 };
  const server = tls ? createTlsServer({ ...tls, ...timeouts }) : createServer(timeouts);
  const glance: EmbeddedGlance = { server, failing: 'works', add };
  const fileOf = ({ id }: ImageJson): string => join(storeDirectory, id);
  const send = async ({ headers }: IncomingMessage, response: ServerResponse, record: ImageJson): Promise<void> => {
    const size = record.size ?? 0;
    const { failing } = glance;
    if (failing === 'errors') return sendJson(response, 503, 'The image data is not available.');
    if (failing === 'hangs') return;
    const [, from, to] = /^bytes=(\d+)-(\d*)$/.exec(headers.range ?? '') ?? [];
    const first = Number(from ?? 0);
    const last = Math.min(size - 1, to ? Number(to) : Infinity);
    if (first > last) return sendJson(response, 416, 'The byte range is not satisfiable.');
    if (from !== undefined) {
      if (!hasRanges) return sendJson(response, 400, 'The store does not support range requests.');
      await clock.sleep(readDelayMs);
      response.setHeader('Content-Range', `bytes ${first}-${last}/${size}`);
    }
    const length = last - first + 1;
    response.writeHead(from === undefined ? 200 : 206, {
      'Content-Type': 'application/octet-stream',
      'Content-Length': length,
    });
    const end = failing === 'truncates' ? first + (length >> 1) : last;
    const data = generated?.read(record.id) ?? createReadStream(fileOf(record), { start: first, end });
    await pipeline(
      counted(data, (bytes) => onRead?.(record.id, bytes)),
      response,
      { end: false },
    );
    if (failing === 'truncates') response.socket?.end();
    else response.end();
  };
  const respond = async (request: IncomingMessage, response: ServerResponse): Promise<void> => {
    const path = (request.url ?? '').split('?')[0] ?? '';
    response.setHeader('Date', new Date(clock.wallMs()).toUTCString());
    if (path === '/v2.1/') return sendJson(response, 200, { version: { id: 'v2.1' } });
    const project = projects?.get(String(request.headers['x-auth-token']));
    if (request.headers['x-auth-token'] !== token && project === undefined) {
      response.setHeader('WWW-Authenticate', `Keystone uri="${tls ? 'https' : 'http'}://${request.headers.host}"`);
      return sendJson(response, 401, 'The token is not valid.');
    }
    // Emulate Keystone's token validation. If a gateway cannot learn when the token expires, it opens an extra fallback
    // download from Glance, and that download fills the socket buffers.
    if (path === '/v3/auth/tokens')
      return sendJson(response, 200, { token: { expires_at: new Date(clock.wallMs() + TOKEN_TTL_MS).toISOString() } });
    if (path === '/v2/schemas/image')
      return sendJson(response, 200, { name: 'image', properties: {}, additionalProperties: { type: 'string' } });
    const instance = findServer(path, records, stateOf);
    if (instance) return sendJson(response, 200, { server: instance });
    if (path === '/v2/images') {
      const visible = (): ImageJson[] => [...records.values()].filter((each) => isVisible(each, project));
      if (request.method === 'GET') return sendList(request, response, visible(), deleted);
      const { id = randomUUID(), ...properties } = (await json(request)) as { id?: string };
      return sendJson(response, 201, add(id, properties));
    }
    const [, id = '', data = '', member] =
      /^\/v2\/images\/([^/]+)(\/file|\/members)?(?:(?<=\/members)\/(\w+))?$/.exec(path) ?? [];
    const record = records.get(id);
    if (!record || !isVisible(record, project)) return sendJson(response, 404, `No image found with ID ${id}`);
    switch (`${request.method} ${data}`) {
      case 'GET ':
        return sendJson(response, 200, record);
      case 'PATCH ':
        for (const { path: name, value } of (await json(request)) as readonly { path: string; value: unknown }[])
          record[name.slice(1)] = value;
        return sendJson(response, 200, record);
      case 'DELETE ':
        records.delete(id);
        deleted.add(id);
        await rm(fileOf(record), { force: true });
        return void response.writeHead(204).end();
      case 'POST /members':
        members.add(`${id}/${((await json(request)) as { member: string }).member}`);
        return sendJson(response, 200, {});
      case 'DELETE /members':
        members.delete(`${id}/${member}`);
        return void response.writeHead(204).end();
      case 'GET /file':
        return await send(request, response, record);
      case 'PUT /file':
        if (record['status'] !== 'queued') return sendJson(response, 409, `Image ${id} already has data.`);
        await (generated ? hashUpload(request, record, generated) : storeUpload(request, record, fileOf(record)));
        return void response.writeHead(204).end();
      default:
        return sendJson(response, 405, 'The method is not allowed for this resource.');
    }
  };
  glance.server.on('request', withWorkers(clock, workers, respond));
  return glance;
}

/** Returns the Nova API's server object if the path refers to an instance that has a snapshot. */
function findServer(
  path: string,
  records: ReadonlyMap<string, ImageJson>,
  stateOf: EmbeddedGlanceOptions['stateOf'],
): object | undefined {
  const [, id] = /^\/v2\.1\/servers\/([^/]+)$/.exec(path) ?? [];
  if (id === undefined) return undefined;
  const snapshot = [...records.values()].findLast((record) => record['instance_uuid'] === id);
  return snapshot && { id, image: { id: snapshot.id }, ...UNSHELVING, ...stateOf?.(id) };
}

/** Lists images. `os_hidden` is the only filter that is implemented. */
function sendList(
  { url = '' }: IncomingMessage,
  response: ServerResponse,
  records: readonly ImageJson[],
  deleted: ReadonlySet<string>,
): void {
  const query = new URLSearchParams(url.split('?')[1]);
  const marker = query.get('marker');
  if (marker !== null && !deleted.has(marker) && !records.some(({ id }) => id === marker))
    return sendJson(response, 400, 'The marker does not refer to a known image.');
  const listed = records.filter((record) => record['os_hidden'] === (query.get('os_hidden') === 'true'));
  const first = listed.findIndex(({ id }) => id === marker) + 1;
  const end = first + Number(query.get('limit') ?? Infinity);
  const images = listed.slice(first, end);
  sendJson(
    response,
    200,
    end < listed.length ? { images, next: `/v2/images?marker=${images.at(-1)?.id}` } : { images },
  );
}

function sendJson(response: ServerResponse, status: number, body: object | string): void {
  const text = JSON.stringify(typeof body === 'string' ? { message: body } : body);
  response.writeHead(status, { 'Content-Type': 'application/json', 'Content-Length': Buffer.byteLength(text) });
  response.end(text);
}
