import type { LookupFunction } from 'node:net';
import process from 'node:process';
import type { Readable } from 'node:stream';
import type { ConnectionOptions } from 'node:tls';
import type Undici from 'undici';
import { secureContextOf } from './ca-certificates.ts';

export interface HttpRequestOptions {
  /** Default: GET. */
  readonly method?: 'GET' | 'OPTIONS';
  /** By name, or as name, value, name, value, … */
  readonly headers?: Record<string, string> | string[];
  /** Without `secureContext`, the authorities of the host are trusted. */
  readonly tls?: Pick<ConnectionOptions, 'secureContext' | 'servername' | 'rejectUnauthorized'> | undefined;
  readonly lookup?: LookupFunction | undefined;
  readonly maxHeaderBytes?: number;
  /** Ends the request, also in the middle of the body. There is no other time limit. */
  readonly signal?: AbortSignal | undefined;
  readonly onConnect?: (() => void) | undefined;
}

export interface HttpAnswer {
  readonly status: number;
  readonly statusMessage: string;
  /** By lower-case name. Repeated headers have several values. */
  readonly headers: Readonly<Record<string, string | string[] | undefined>>;
  /** Must be read or destroyed. That closes the connection. */
  readonly body: Readable;
}

let loading: Promise<typeof Undici> | undefined;

/** Loads undici on demand, because most commands do not need it. */
export function loadUndici(): Promise<typeof Undici> {
  if (loading) return loading;
  // V8 would optimize undici's WebAssembly parser after a few answers, which takes 0.15 s and 15 MB. With this budget
  // it does so only in a process that parses much more.
  process.getBuiltinModule('node:v8').setFlagsFromString('--wasm-tiering-budget=2000000000');
  loading = import('undici').then((module) => module.default);
  return loading;
}

/**
 * Sends a request that carries no image, on a connection of its own. Resolves after the headers, with any status. Uses
 * no proxy and follows no redirect, so a token goes only to the server of `url`.
 * @throws the errors of undici and of the socket; the signal's reason
 */
export async function requestOverHttp(url: URL | string, options: HttpRequestOptions): Promise<HttpAnswer> {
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
    // undici itself would notice the signal only after it has connected.
    connect: { ...secure, timeout: 0, ...(lookup && { lookup }), ...(signal && { signal }) },
  });
  if (onConnect) client.once('connect', onConnect);
  const close = (): void => void client.destroy().catch(() => {}); // the request has ended
  try {
    const answer = await client.request({ method, path: pathname + search, headers, signal: signal ?? null });
    answer.body.on('error', () => {}).once('close', close); // the reader of the body gets the error too
    return { status: answer.statusCode, statusMessage: answer.statusText, headers: answer.headers, body: answer.body };
  } catch (error) {
    close();
    signal?.throwIfAborted();
    throw error;
  }
}
