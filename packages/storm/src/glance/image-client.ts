import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { createReadStream, createWriteStream } from 'node:fs';
import { request as httpRequest } from 'node:http';
import type { IncomingMessage } from 'node:http';
import { text } from 'node:stream/consumers';
import { pipeline } from 'node:stream/promises';
import type { GeneratedImage } from '@quarry/rig';
import type { Abortable } from '@quarry/runtime';
import { createImageRequest, deleteRequest, shelveRequests, unshelveRequests } from './nova-requests.ts';
import type { NovaRequest } from './nova-requests.ts';
import { LoadTestError } from '../load-test-error.ts';

/**
 * Sends Nova's image requests to Glance or a gateway without using curl. Rejects with STORM_PART_FAILED on an HTTP
 * error.
 */
export interface ImageClient {
  /** Uploads an image, which is public unless its properties say otherwise, and resolves to its ID. */
  publish(image: ImageFile, options: UploadOptions): Promise<string>;
  /** Uploads an instance's snapshot and resolves to its ID. */
  shelve(disk: ImageFile, baseImageId: string, options: UploadOptions): Promise<string>;
  download(id: string, file: string, options: SendOptions): Promise<void>;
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

/** One Nova operation. Its requests share a request ID, because the gateway needs that ID to prepare a disk. */
interface Action {
  readonly requestId: string;
  /** The download destination or the upload source. */
  readonly file: string;
}

const beginAction = (file = ''): Action => ({ requestId: `req-${randomUUID()}`, file });

const BLOCK_BYTES = 2 ** 18;

export function createImageClient(url: string, token: string): ImageClient {
  /** Resolves to the response body, or to an empty string if the body was written to the file. */
  const send = async (request: NovaRequest, action: Action, { signal, onProgress }: SendOptions): Promise<string> => {
    const { file, requestId } = action;
    const { method, path, body } = request;
    const headers = {
      'X-Auth-Token': token,
      'X-OpenStack-Request-ID': requestId,
      'Content-Type': body?.type ?? 'application/octet-stream',
    };
    const outgoing = httpRequest(url + path, { method, headers, signal, agent: false });
    let doneBytes = 0;
    const count = (bytes: Buffer | string): void => {
      doneBytes += bytes.length;
      onProgress?.(doneBytes);
    };
    const sendBody = async (): Promise<void> => {
      if (request.file !== 'sent') return void outgoing.end(body && JSON.stringify(body.json));
      await pipeline(createReadStream(file, { highWaterMark: BLOCK_BYTES }).on('data', count), outgoing);
    };
    const [[response]] = await Promise.all([once(outgoing, 'response') as Promise<[IncomingMessage]>, sendBody()]);
    if (Number(response.statusCode) >= 300)
      throw new LoadTestError('STORM_PART_FAILED', `${method} ${path}: ${response.statusCode} ${await text(response)}`);
    if (request.file !== 'received') return await text(response);
    await pipeline(response.on('data', count), createWriteStream(file));
    return '';
  };
  const upload = async (creation: NovaRequest, image: ImageFile, options: UploadOptions): Promise<string> => {
    const action = beginAction(image.path);
    const body = { type: 'application/json', json: { ...(creation.body?.json as object), ...options.properties } };
    const { id } = JSON.parse(await send({ ...creation, body }, action, options)) as { readonly id: string };
    for (const request of shelveRequests(id, image.format ?? 'qcow2')) await send(request, action, options);
    return id;
  };
  return {
    publish(image, options) {
      const body = { type: 'application/json', json: { name: image.name, visibility: 'public' } };
      return upload({ method: 'POST', path: '/v2/images', body }, image, options);
    },
    shelve: (disk, baseImageId, options) => upload(createImageRequest(disk.name, baseImageId), disk, options),
    async download(id, file, options) {
      const action = beginAction(file);
      for (const request of unshelveRequests(id)) await send(request, action, options);
    },
    async delete(id, options) {
      await send(deleteRequest(id), beginAction(), options);
    },
    async share(id, member, options) {
      const body = { type: 'application/json', json: { member } };
      await send({ method: 'POST', path: `/v2/images/${id}/members`, body }, beginAction(), options);
    },
    async unshare(id, member, options) {
      await send({ method: 'DELETE', path: `/v2/images/${id}/members/${member}` }, beginAction(), options);
    },
  };
}
