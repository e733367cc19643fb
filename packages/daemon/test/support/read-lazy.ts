import { get } from 'node:http';
import { buffer } from 'node:stream/consumers';
import { formatLazyRange } from '../../src/lazy/lazy-protocol.ts';
import type { LazyRange } from '../../src/lazy/lazy-protocol.ts';

/** Reads a range as `quarry files` does. Rejects with the status of any answer but 200. */
export function readLazy(socketPath: string, range: LazyRange, signal?: AbortSignal): Promise<Buffer> {
  return new Promise((resolve, reject) => {
    get({ socketPath, path: formatLazyRange(range), signal }, (response) => {
      const { statusCode } = response;
      buffer(response).then(
        (body) => (statusCode === 200 ? resolve(body) : reject(new Error(`${statusCode}`))),
        reject,
      );
    }).on('error', reject);
  });
}
