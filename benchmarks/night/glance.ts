// A fake Glance and Nova API. It hashes uploads but does not store them, because disk contents can be regenerated.
import { createHash, randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import { createServer as createTlsServer } from 'node:https';
import type { AddressInfo } from 'node:net';
import { pipeline } from 'node:stream/promises';
import type { TestCa } from '@quarry/rig';
import type { Lifecycle } from '@quarry/runtime';
import type { Content } from './disks.ts';

export const TOKEN = 'token-of-the-night';

type Fields = Record<string, unknown>;
type Reply = readonly [status: number, body?: object];

export interface Image {
  readonly id: string;
  readonly record: Fields;
  readonly content: Content;
}

export interface GlanceSetup {
  readonly scheme: 'http' | 'https';
  readonly algorithm: 'sha256' | 'sha512';
}

export interface Glance {
  readonly url: string;
  /** The instances that the Nova API reports as shelving. */
  readonly shelving: Set<string>;
  /** Total bytes of image data read from the Glance store. */
  sentBytes(): number;
  /** Creates an image in the `queued` state, ready for an upload. */
  create(content: Content, fields: Fields): Image;
  add(content: Content, fields: Fields): Promise<Image>;
}

const timeOf = (ms = Date.now()): string => new Date(ms).toISOString().replace(/\.\d+Z$/, 'Z');
const DAY_MS = 86_400_000;
const UNSHELVING = { 'OS-EXT-STS:vm_state': 'shelved_offloaded', 'OS-EXT-STS:task_state': 'spawning' };
const SHELVING = { 'OS-EXT-STS:vm_state': 'active', 'OS-EXT-STS:task_state': 'shelving_image_uploading' };

export async function startGlance(
  ca: TestCa,
  lifecycle: Lifecycle,
  { scheme, algorithm }: GlanceSetup = { scheme: 'https', algorithm: 'sha512' },
): Promise<Glance> {
  const images = new Map<string, Image>();
  const shelving = new Set<string>();
  let sentBytes = 0;

  const create: Glance['create'] = (content, fields) => {
    const id = randomUUID();
    const unknown = { size: null, checksum: null, os_hash_algo: null, os_hash_value: null };
    const usual = { visibility: 'private', owner: 'project', disk_format: 'qcow2', container_format: 'bare' };
    const times = { created_at: timeOf(), updated_at: timeOf() };
    const image = { id, content, record: { id, status: 'queued', ...unknown, ...usual, ...times, ...fields } };
    images.set(id, image);
    return image;
  };
  /** Like Glance with a Ceph store, this does not support range requests. */
  const send = async ({ headers }: IncomingMessage, response: ServerResponse, { content }: Image) => {
    const first = /^bytes=(\d+)/.exec(headers.range ?? '')?.[1];
    if (first !== undefined) return [Number(first) >= content.sizeBytes ? 416 : 400, {}] as const;
    response.writeHead(200, { 'content-type': 'application/octet-stream', 'content-length': content.sizeBytes });
    await pipeline(function* () {
      for (const part of content.read()) {
        sentBytes += part.length;
        yield part;
      }
    }, response);
    return undefined;
  };
  const handle = async (request: IncomingMessage, response: ServerResponse): Promise<Reply | undefined> => {
    const { pathname: path, searchParams } = new URL(request.url ?? '', 'http://glance');
    if (request.headers['x-auth-token'] !== TOKEN) {
      response.setHeader('www-authenticate', `Keystone uri="${scheme}://${request.headers.host}"`);
      return [401, {}];
    }
    if (path === '/v3/auth/tokens') return [200, { token: { expires_at: timeOf(Date.now() + DAY_MS) } }];
    if (path === '/v2/schemas/image') return [200, { name: 'image', properties: {} }];
    if (path === '/v2/images') return [200, { images: list([...images.values()], searchParams) }];
    const [, , kind, id = '', file] = path.split('/');
    if (kind === 'servers') {
      const snapshot = images.values().find(({ record }) => record.instance_uuid === id);
      if (!snapshot) return [404, {}];
      const state = shelving.has(id)
        ? { image: { id: snapshot.record.base_image_ref }, ...SHELVING }
        : { image: { id: snapshot.id }, ...UNSHELVING };
      return [200, { server: { id, flavor: { disk: 0 }, ...state } }];
    }
    const image = images.get(id);
    if (!image) return [404, { message: `No image found with ID ${id}` }];
    if (request.method === 'GET') return file ? await send(request, response, image) : [200, image.record];
    if (request.method === 'PUT') await store(image, request, algorithm);
    if (request.method === 'DELETE') images.delete(id);
    return [204];
  };
  const timeouts = { keepAliveTimeout: 0, requestTimeout: 0 };
  const server = scheme === 'https' ? createTlsServer({ ...ca.server, ...timeouts }) : createServer(timeouts);
  server.on('request', (request: IncomingMessage, response: ServerResponse) => {
    const finish = ([status, body]: Reply): void =>
      void response.writeHead(status, { 'content-type': 'application/json' }).end(body && JSON.stringify(body));
    handle(request, response).then(
      (result) => result && finish(result),
      () => response.destroy(), // the client has disconnected
    );
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  lifecycle.onClose('Glance', () => server.close().closeAllConnections());
  return {
    url: `${scheme}://127.0.0.1:${(server.address() as AddressInfo).port}`,
    shelving,
    sentBytes: () => sentBytes,
    create,
    add: (content, fields) => store(create(content, fields), content.read(), algorithm),
  };
}

async function store(
  image: Image,
  bytes: AsyncIterable<Uint8Array> | Iterable<Uint8Array>,
  algorithm: string,
): Promise<Image> {
  const hash = createHash(algorithm);
  image.record.status = 'saving';
  for await (const part of bytes) hash.update(part);
  const value = hash.digest('hex');
  const hashes = { os_hash_algo: algorithm, os_hash_value: value, checksum: value.slice(0, 32) };
  Object.assign(image.record, { status: 'active', size: image.content.sizeBytes, ...hashes, updated_at: timeOf() });
  return image;
}

function list(images: readonly Image[], query: URLSearchParams): readonly Fields[] {
  if (query.has('marker') || query.get('os_hidden') === 'true') return [];
  const fits = (record: Fields): boolean =>
    ['visibility', 'status', 'image_type'].every((name) => [null, 'all', record[name]].includes(query.get(name)));
  return images.map(({ record }) => record).filter(fits);
}
