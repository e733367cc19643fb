import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { createReadStream, createWriteStream } from 'node:fs';
import { Agent, request as httpRequest } from 'node:http';
import type { IncomingMessage } from 'node:http';
import { text } from 'node:stream/consumers';
import { pipeline } from 'node:stream/promises';
import type { Abortable } from '@quarry/runtime';
import type { GeneratedImage } from '../images/images.ts';
import { counted } from '../system/counted.ts';
import { PartError } from '../system/part-error.ts';
import { until } from '../system/until.ts';
import { createImageRequest, deleteRequest, shelveRequests, unshelveRequests } from './nova-requests.ts';
import type { NovaRequest } from './nova-requests.ts';

/**
 * Sends Nova's image requests to Glance or a gateway without using curl. Rejects with STORM_PART_FAILED on an HTTP
 * error.
 */
export interface ImageClient {
  /** Uploads an image, which is public unless its properties say otherwise, and resolves to its ID. */
  publish(image: ImageFile, options: UploadOptions): Promise<string>;
  /** Uploads an instance's snapshot and resolves to its ID. */
  shelve(disk: ImageFile, baseImageId: string, options: UploadOptions): Promise<string>;
  /** Uploads the data of a qcow2 image that already exists. */
  upload(id: string, data: Iterable<Uint8Array>, options: Abortable): Promise<void>;
  readonly download: (id: string, file: string, options: DownloadOptions) => Promise<void>;
  delete(id: string, options: Abortable): Promise<void>;
  share(id: string, project: string, options: Abortable): Promise<void>;
  unshare(id: string, project: string, options: Abortable): Promise<void>;
}

interface ImageFile extends Pick<GeneratedImage, 'name' | 'path'> {
  /** Defaults to qcow2. */
  readonly format?: 'qcow2' | 'raw';
}

interface UploadOptions extends SendOptions {
  /** Additional image metadata. */
  readonly properties?: Readonly<Record<string, unknown>>;
}

interface SendOptions extends Abortable {
  /** Called with the number of image bytes transferred so far. */
  readonly onProgress?: (doneBytes: number) => void;
}

interface DownloadOptions extends SendOptions {
  /** Repeats the first request until the gateway omits the hash, which shows that the node has found a raw image. */
  readonly waitsForRawImage?: boolean;
}

/**
 * One Nova operation. Its requests share a connection and a request ID, because the gateway needs that ID to prepare a
 * disk.
 */
interface Action extends Disposable {
  readonly requestId: string;
  readonly agent: Agent;
  /** The download's destination. */
  readonly file?: string;
  /** The upload's source. */
  readonly read?: () => AsyncIterable<Uint8Array> | Iterable<Uint8Array>;
}

function beginAction(data: Pick<Action, 'file' | 'read'> = {}): Action {
  const agent = new Agent({ keepAlive: true, maxSockets: 1 });
  return { ...data, requestId: `req-${randomUUID()}`, agent, [Symbol.dispose]: () => agent.destroy() };
}

const BLOCK_BYTES = 2 ** 18;

/** With `isBrief`, a transfer has only the requests that a gateway depends on: metadata, data, and metadata again. */
export function createImageClient(
  url: string,
  token: string,
  { isBrief = false }: { readonly isBrief?: boolean } = {},
): ImageClient {
  const select = (id: string, requests: readonly NovaRequest[]): readonly NovaRequest[] =>
    isBrief ? [showRequest(id), ...requests.filter(({ file }) => file), showRequest(id)] : requests;
  /** Resolves to the response body, or to an empty string if the body was written to the file. */
  const send = async (request: NovaRequest, action: Action, { signal, onProgress }: SendOptions): Promise<string> => {
    const { file = '', read, requestId, agent } = action;
    const { method, path, body } = request;
    const headers = {
      'X-Auth-Token': token,
      'X-OpenStack-Request-ID': requestId,
      'Content-Type': body?.type ?? 'application/octet-stream',
    };
    const outgoing = httpRequest(url + path, { method, headers, signal, agent });
    let doneBytes = 0;
    const count = (bytes: number): void => {
      doneBytes += bytes;
      onProgress?.(doneBytes);
    };
    const sendBody = async (): Promise<void> => {
      if (request.file !== 'sent' || !read) return void outgoing.end(body && JSON.stringify(body.json));
      await pipeline(counted(read(), count), outgoing);
    };
    const [[response]] = await Promise.all([once(outgoing, 'response') as Promise<[IncomingMessage]>, sendBody()]);
    if (Number(response.statusCode) >= 300)
      throw new PartError(`${method} ${path}: ${response.statusCode} ${await text(response)}`);
    if (request.file !== 'received') return await text(response);
    await pipeline(
      response.on('data', ({ length }: Buffer) => count(length)),
      createWriteStream(file),
    );
    return '';
  };
  const upload = async (creation: NovaRequest, image: ImageFile, options: UploadOptions): Promise<string> => {
    using action = beginAction({ read: () => createReadStream(image.path, { highWaterMark: BLOCK_BYTES }) });
    const body = { type: 'application/json', json: { ...(creation.body?.json as object), ...options.properties } };
    const { id } = JSON.parse(await send({ ...creation, body }, action, options)) as { readonly id: string };
    for (const request of select(id, shelveRequests(id, image.format ?? 'qcow2'))) await send(request, action, options);
    return id;
  };
  const sendOne = async (request: NovaRequest, options: Abortable): Promise<void> => {
    using action = beginAction();
    await send(request, action, options);
  };
  return {
    publish(image, options) {
      const body = { type: 'application/json', json: { name: image.name, visibility: 'public' } };
      return upload({ method: 'POST', path: '/v2/images', body }, image, options);
    },
    shelve: (disk, baseImageId, options) => upload(createImageRequest(disk.name, baseImageId), disk, options),
    async upload(id, data, options) {
      using action = beginAction({ read: () => data });
      for (const request of select(id, shelveRequests(id, 'qcow2'))) await send(request, action, options);
    },
    async download(id, file, options) {
      using action = beginAction({ file });
      const hasRawImage = async (): Promise<boolean> =>
        !(await send(showRequest(id), action, options)).includes('os_hash_value');
      if (options.waitsForRawImage) await until(hasRawImage, options);
      for (const request of select(id, unshelveRequests(id))) await send(request, action, options);
    },
    delete: (id, options) => sendOne(deleteRequest(id), options),
    share(id, member, options) {
      const body = { type: 'application/json', json: { member } };
      return sendOne({ method: 'POST', path: `/v2/images/${id}/members`, body }, options);
    },
    unshare: (id, member, options) =>
      sendOne({ method: 'DELETE', path: `/v2/images/${id}/members/${member}` }, options),
  };
}

const showRequest = (id: string): NovaRequest => ({ method: 'GET', path: `/v2/images/${id}` });
