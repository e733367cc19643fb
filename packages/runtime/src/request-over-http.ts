import process from 'node:process';
import type { Readable } from 'node:stream';
import { callbackify } from 'node:util';
import type Undici from 'undici';
import { unlessAborted } from './concurrency.ts';
import { connectToServer, poolPerTrustStore, type HttpServer } from './connect-to-server.ts';
import { readOverHttp } from './read-over-http.ts';

interface RequestOptions {
  /** Default: GET. */
  readonly method?: 'GET' | 'OPTIONS' | 'POST' | 'PATCH' | 'PUT' | 'DELETE';
  readonly body?: string;
  /** An object keyed by header name, or an array of alternating names and values. */
  readonly headers?: Record<string, string> | string[];
  /** Expected size of the body, if this is a GET request for image data. `headers` must then be an object. */
  readonly dataBytes?: number | undefined;
  /** Aborts the request, even while the body is being read. There is no other timeout. */
  readonly signal?: AbortSignal | undefined;
}

interface PoolOptions {
  readonly maxHeaderBytes?: number | undefined;
  readonly connectTimeoutMs?: number;
  readonly onConnect?: (() => void) | undefined;
}

export interface HttpResponse {
  readonly status: number;
  readonly statusMessage: string;
  /** Keyed by lowercase name. Repeated headers have an array of values. */
  readonly headers: Readonly<Record<string, string | string[] | undefined>>;
  /** Must be consumed or destroyed. */
  readonly body: Readable;
}

let loading: Promise<typeof Undici> | undefined;

/** Loads undici on demand, because most commands do not need it. */
export function loadUndici(): Promise<typeof Undici> {
  if (loading) return loading;
  // By default, V8 optimizes undici's WebAssembly parser after a few responses, which costs 0.15 s and 15 MB. This flag
  // postpones the optimization until a process has parsed far more data.
  process.getBuiltinModule('node:v8').setFlagsFromString('--wasm-tiering-budget=2000000000');
  loading = import('undici').then((module) => module.default);
  return loading;
}

export interface ConnectionPool {
  /**
   * Resolves once the headers arrive, regardless of the status. Does not retry, use a proxy or follow redirects, so a
   * token is only ever sent to the pool's server.
   * @throws undici and socket errors, or the signal's reason
   */
  request(path: string, options: RequestOptions): Promise<HttpResponse>;
  /** Aborts all requests. */
  readonly close: () => Promise<void>;
}

/** A body of at least this size is left to `readOverHttp`, which takes a quarter of the CPU time that undici does. */
const MIN_DATA_BYTES = 2 ** 20;

/** The number of connections is unlimited, because a request that waited for one would look like a stalled server. */
export function createConnectionPool(server: HttpServer, poolOptions: PoolOptions): ConnectionPool {
  const { maxHeaderBytes, connectTimeoutMs, onConnect } = poolOptions;
  const closing = new AbortController();
  const pools = new Set<Undici.Pool>();
  // undici does not cancel a connection attempt when its request is aborted.
  const connecting = { signal: closing.signal, ...(connectTimeoutMs && { timeoutMs: connectTimeoutMs }) };
  const connect = callbackify(() => connectToServer(server, connecting));
  const createPool = ({ Pool }: typeof Undici): Undici.Pool => {
    const pool = new Pool(server.url.origin, {
      headersTimeout: 0,
      bodyTimeout: 0,
      allowH2: false,
      ...(maxHeaderBytes !== undefined && { maxHeaderSize: maxHeaderBytes }),
      connect: (_, done) => connect((error, socket) => (error ? done(error, null) : done(null, socket))),
    });
    pools.add(pool);
    return onConnect ? pool.once('connect', onConnect) : pool;
  };
  // Closing fails only if `close` has destroyed the pool in the meantime.
  const retire = (pool: Undici.Pool): void => void pool.close(() => pools.delete(pool));
  let currentPool: (() => Undici.Pool) | undefined;

  return {
    async request(path, { method = 'GET', headers = {}, body: sent, dataBytes = 0, signal }) {
      if (dataBytes >= MIN_DATA_BYTES) {
        const data = await readOverHttp({
          server,
          path,
          dataBytes,
          headers: ['host', server.url.host, ...Object.entries(headers).flat()],
          signal: signal ? AbortSignal.any([signal, closing.signal]) : closing.signal,
        });
        if (data) return { ...data, headers: headersOf(data.rawHeaders) };
      }
      const undici = await loadUndici();
      for (const each of [signal, closing.signal]) each?.throwIfAborted();
      currentPool ??= poolPerTrustStore(server, () => createPool(undici), retire);
      const request = currentPool().request({ method, path, headers, body: sent ?? null, signal: signal ?? null });
      const { statusCode, statusText, headers: received, body } = await unlessAborted(request, { signal });
      body.on('error', () => {}); // the body's consumer also receives the error
      return { status: statusCode, statusMessage: statusText, headers: received, body };
    },
    async close() {
      closing.abort(new Error('the connection pool is closed'));
      await Promise.all(Array.from(pools, (pool) => pool.destroy()));
    },
  };
}

/** Sends one request on a dedicated connection, which closes with the body. See `ConnectionPool.request`. */
export async function requestOverHttp(
  url: URL | string,
  options: RequestOptions & PoolOptions & Pick<HttpServer, 'caFile'>,
): Promise<HttpResponse> {
  const server = { url: new URL(url), caFile: options.caFile };
  const pool = createConnectionPool(server, options);
  const close = (): void => void pool.close().catch(() => {}); // the request is already finished
  try {
    const response = await pool.request(server.url.pathname + server.url.search, options);
    response.body.once('close', close);
    return response;
  } catch (error) {
    close();
    options.signal?.throwIfAborted();
    throw error;
  }
}

function headersOf(rawHeaders: readonly string[]): HttpResponse['headers'] {
  const headers = new Map<string, string | string[]>();
  for (let i = 0; i + 1 < rawHeaders.length; i += 2) {
    const [name = '', value = ''] = rawHeaders.slice(i, i + 2);
    const earlier = headers.get(name.toLowerCase());
    headers.set(name.toLowerCase(), earlier === undefined ? value : [earlier, value].flat());
  }
  return Object.fromEntries(headers);
}
