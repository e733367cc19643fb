import { once } from 'node:events';
import { createReadStream, createWriteStream } from 'node:fs';
import { request as httpRequest } from 'node:http';
import type { IncomingMessage } from 'node:http';
import { text } from 'node:stream/consumers';
import { pipeline } from 'node:stream/promises';
import type { Abortable } from '@quarry/runtime';
import { createImageRequest, shelveRequests, unshelveRequests } from '../glance/nova-requests.ts';
import type { NovaRequest } from '../glance/nova-requests.ts';
import { StormError } from '../storm-error.ts';
import type { MadeImage } from '../toolkit/images.ts';

/** Sends Nova's requests to Glance or a gateway. It needs no curl. Rejects with STORM_PART_FAILED for an HTTP error. */
export interface ImageClient {
  /** Uploads a public qcow2 image, and resolves to its id. */
  publish(image: MadeImage, options: Abortable): Promise<string>;
  /** Uploads the qcow2 snapshot of an instance, and resolves to its id. */
  shelve(disk: MadeImage, originalId: string, options: Abortable): Promise<string>;
  download(id: string, file: string, options: SendOptions): Promise<void>;
}

interface SendOptions extends Abortable {
  readonly onProgress?: (receivedBytes: number) => void;
}

const BLOCK_BYTES = 2 ** 18;

export function createImageClient(url: string, token: string): ImageClient {
  /** Resolves to the text of the answer, unless the file has received it. */
  const send = async (request: NovaRequest, file: string, { signal, onProgress }: SendOptions): Promise<string> => {
    const { method, path, body } = request;
    const headers = { 'X-Auth-Token': token, 'Content-Type': body?.type ?? 'application/octet-stream' };
    const outgoing = httpRequest(url + path, { method, headers, signal, agent: false });
    const sendBody = async (): Promise<void> => {
      if (request.file === 'sent') await pipeline(createReadStream(file, { highWaterMark: BLOCK_BYTES }), outgoing);
      else outgoing.end(body && JSON.stringify(body.json));
    };
    const [[response]] = await Promise.all([once(outgoing, 'response') as Promise<[IncomingMessage]>, sendBody()]);
    if (Number(response.statusCode) >= 300)
      throw new StormError('STORM_PART_FAILED', `${method} ${path}: ${response.statusCode} ${await text(response)}`);
    if (request.file !== 'received') return await text(response);
    let receivedBytes = 0;
    response.on('data', (bytes: Buffer) => {
      receivedBytes += bytes.length;
      onProgress?.(receivedBytes);
    });
    await pipeline(response, createWriteStream(file));
    return '';
  };
  const upload = async (creation: NovaRequest, file: string, options: Abortable): Promise<string> => {
    const { id } = JSON.parse(await send(creation, file, options)) as { readonly id: string };
    for (const request of shelveRequests(id, 'qcow2')) await send(request, file, options);
    return id;
  };
  return {
    publish({ name, path }, options) {
      const body = { type: 'application/json', json: { name, visibility: 'public' } };
      return upload({ method: 'POST', path: '/v2/images', body }, path, options);
    },
    shelve: ({ name, path }, originalId, options) => upload(createImageRequest(name, originalId), path, options),
    async download(id, file, options) {
      for (const request of unshelveRequests(id)) await send(request, file, options);
    },
  };
}
