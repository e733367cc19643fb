import type { LookupFunction } from 'node:net';
import process from 'node:process';
import type { Readable } from 'node:stream';
import type { ConnectionOptions } from 'node:tls';
import type Undici from 'undici';
import { secureContextOf } from './ca-certificates.ts';

export interface HttpRequestOptions {
  /** Default: GET. */
  readonly method?: 'GET' | 'OPTIONS';
  /** An object keyed by header name, or an array of alternating names and values. */
  readonly headers?: Record<string, string> | string[];
  /** Without `secureContext`, the host's CA certificates are trusted. */
  readonly tls?: Pick<ConnectionOptions, 'secureContext' | 'servername' | 'rejectUnauthorized'> | undefined;
  readonly lookup?: LookupFunction | undefined;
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

/**
 * Sends a request that does not transfer image data, on a dedicated connection. Resolves once the headers arrive,
 * regardless of the status. Does not use a proxy or follow redirects, so a token is only ever sent to the server in
 * `url`.
 * @throws undici and socket errors, or the signal's reason
 */
export async function requestOverHttp(url: URL | string, options: HttpRequestOptions): Promise<HttpResponse> {
  const { method = 'GET', headers = {}, tls, lookup, maxHeaderBytes, signal, onConnect } = options;
  const { origin, protocol, pathname, search } = new URL(url);
  const { Client } = await loadUndici();
  signal?.throwIfAborted();
  const secure = protocol === 'https:' && { ...tls, secureContext: tls?.secureContext ?? secureContextOf({}) };
  const client = new Client(origin, {
    headersTimeout: 0,
    bodyTimeout: 0,
    allowH2: false,
    ...(maxHeaderBytes !== undefined && { maxHeaderSize: maxHeaderBytes }),
    // Pass the signal to the socket too, because undici only checks it after connecting.
    connect: { ...secure, timeout: 0, ...(lookup && { lookup }), ...(signal && { signal }) },
  });
  if (onConnect) client.once('connect', onConnect);
  const close = (): void => void client.destroy().catch(() => {}); // the request is already finished
  try {
    const response = await client.request({ method, path: pathname + search, headers, signal: signal ?? null });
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
