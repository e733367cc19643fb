/** The daemon's side of the socket protocol in `lazy-protocol.ts`. */
import type { RequestListener } from 'node:http';
import type { ByteRange } from '@quarry/content';
import { sendError, serveRanges, type RangeBody, type RangeFile } from '@quarry/gateway/ranges';
import type { ImageRange } from '@quarry/image';
import { messageOf, type Abortable } from '@quarry/runtime';
import { maxLazyRangeBytes } from '../protocol/lazy-protocol.ts';
import type { LazyFilesHost } from './lazy-deps.ts';

/** Each connection has one read of at most `maxLazyRangeBytes` in flight. */
const MAX_CONNECTIONS = 256;
const LEFT = new Error('the client disconnected');

/** An incomplete lazy file. */
export interface LazySource {
  readonly sizeBytes: number;
  /** Resolves to exactly the bytes of a range, which is never larger than `maxLazyRangeBytes`. */
  readonly read: (range: ImageRange, options: Abortable) => Promise<Uint8Array>;
}

/**
 * Serves reads of lazy files on the socket. `find` must return undefined if no incomplete file has the given name.
 * Resolves to a function that closes the socket.
 */
export function serveLazyReads(
  host: Pick<LazyFilesHost, 'listen'>,
  find: (name: string) => LazySource | undefined,
): Promise<() => Promise<void>> {
  const answer: RequestListener = (request, response) => {
    const name = request.url?.slice(1) ?? '';
    const source = find(name);
    if (!source) return sendError(response, 404, 'no incomplete lazy file has this name');
    const left = new AbortController();
    response.once('close', () => left.abort(LEFT));
    const open: RangeFile['open'] = (range, options) => openRange(source, range, options);
    const file = { sizeBytes: source.sizeBytes, open };
    serveRanges({ request, response, signal: left.signal }, file).catch((error: unknown) =>
      response.headersSent ? response.destroy() : sendError(response, 503, messageOf(error)),
    );
  };
  return host.listen(answer, { maxConnections: MAX_CONNECTIONS });
}

async function openRange({ read }: LazySource, { offset, length }: ByteRange, options: Abortable): Promise<RangeBody> {
  const end = offset + length;
  const readAt = (from: number) => read({ from, to: Math.min(from + maxLazyRangeBytes, end) }, options);
  const first = await readAt(offset);
  async function* parts(): AsyncGenerator<Uint8Array, void, undefined> {
    yield first;
    for (let from = offset + maxLazyRangeBytes; from < end; from += maxLazyRangeBytes) yield await readAt(from);
  }
  return { bytes: parts() };
}
