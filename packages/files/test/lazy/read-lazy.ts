import { get } from 'node:http';
import { buffer } from 'node:stream/consumers';
import type { LazyRange } from '../../src/protocol/lazy-protocol.ts';

/** Reads a range as `quarry fuse` does. Rejects with the status code if the response is not 206. */
export function readLazy(socketPath: string, range: LazyRange, signal?: AbortSignal): Promise<Buffer> {
  const headers = { range: `bytes=${range.offset}-${range.offset + range.length - 1}` };
  return new Promise((resolve, reject) => {
    get({ socketPath, path: `/${range.name}`, headers, signal }, (response) => {
      const { statusCode } = response;
      buffer(response).then(
        (body) => (statusCode === 206 ? resolve(body) : reject(new Error(`${statusCode}`))),
        reject,
      );
    }).on('error', reject);
  });
}
