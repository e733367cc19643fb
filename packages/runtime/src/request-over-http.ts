import process from 'node:process';
import type { Readable } from 'node:stream';
import { callbackify } from 'node:util';
import type Undici from 'undici';
import { connectToServer, type ConnectOptions, type HttpServer } from './connect-to-server.ts';

export interface HttpRequestOptions extends Pick<HttpServer, 'caFile'> {
  /** Default: GET. */
  readonly method?: 'GET' | 'OPTIONS' | 'POST' | 'PATCH';
  readonly body?: string;
  /** An object keyed by header name, or an array of alternating names and values. */
  readonly headers?: Record<string, string> | string[];
  readonly maxHeaderBytes?: number;
  /** Aborts the request, even while the body is being read. There is no other timeout. */
  readonly signal?: AbortSignal | undefined;
  readonly onConnect?: (() => void) | undefined;
}

export interface HttpResponse {
  readonly status: number;
  readonly statusMessage: string;
  /** Keyed by lowercase name. Repeated headers have an array of values. */
  readonly headers: Readonly<Record<string, string | string[] | undefined>>;
  /** Must be consumed or destroyed, which closes the connection. */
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

/** Returns the `connect` option that makes undici use `connectToServer`. */
export function undiciConnector(server: HttpServer, options: ConnectOptions): Undici.buildConnector.connector {
  const connect = callbackify(() => connectToServer(server, options));
  return (_, done) => connect((error, socket) => (error ? done(error, null) : done(null, socket)));
}

/**
 * Sends a request that does not transfer image data, on a dedicated connection. Resolves once the headers arrive,
 * regardless of the status. Does not use a proxy or follow redirects, so a token is only ever sent to the server in
 * `url`.
 * @throws undici and socket errors, or the signal's reason
 */
export async function requestOverHttp(url: URL | string, options: HttpRequestOptions): Promise<HttpResponse> {
  const { method = 'GET', headers = {}, body = null, caFile, maxHeaderBytes, signal, onConnect } = options;
  const server = { url: new URL(url), caFile };
  const { origin, pathname, search } = server.url;
  const { Client } = await loadUndici();
  signal?.throwIfAborted();
  const client = new Client(origin, {
    headersTimeout: 0,
    bodyTimeout: 0,
    allowH2: false,
    ...(maxHeaderBytes !== undefined && { maxHeaderSize: maxHeaderBytes }),
    // Pass the signal to the connector too, because undici only checks it after connecting.
    connect: undiciConnector(server, { signal }),
  });
  if (onConnect) client.once('connect', onConnect);
  const close = (): void => void client.destroy().catch(() => {}); // the request is already finished
  try {
    const response = await client.request({ method, path: pathname + search, headers, body, signal: signal ?? null });
    response.body.on('error', () => {}).once('close', close); // the body's consumer also receives the error
    return {
      status: response.statusCode,
      statusMessage: response.statusText,
      headers: response.headers,
      body: response.body,
    };
  } catch (error) {
    close();
    signal?.throwIfAborted();
    throw error;
  }
}
