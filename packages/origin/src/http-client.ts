/** Adapts the runtime's HTTP requests to an origin's timeouts and error codes. */
import type { Readable } from 'node:stream';
import { createConnectionPool, decompressed, errorCode, isCompression, messageOf, parseBaseUrl } from '@quarry/runtime';
import { resolveInAdvance, withShortStrings, type HttpResponse as ReceivedResponse } from '@quarry/runtime';
import type { Call } from './call-scope.ts';
import { originDefaults, OriginError } from './options.ts';
import { isNotHttp, readBody } from './read-body.ts';
import type { DataResponse } from './read-range.ts';
import { statusError } from './status-error.ts';

export interface HttpRequest {
  readonly method: 'GET' | 'POST';
  /** Path relative to the base URL, including the leading slash. */
  readonly path: string;
  readonly headers?: Readonly<Record<string, string>>;
  readonly body?: string;
  /** A description of the requested object, for error messages. */
  readonly what: string;
  /** Expected size of the response body, if the request is for image data. */
  readonly dataBytes?: number | undefined;
}

/** The body is decompressed if a proxy has ignored `Accept-Encoding: identity`. */
export interface HttpResponse extends DataResponse {
  /** Yields the body. Can be called only once. See `readBody`. */
  read(): AsyncGenerator<Uint8Array, void, undefined>;
  /** Discards the body. A small body is drained so that the connection can be reused. */
  discard(): Promise<void>;
}

export interface HttpClient {
  readonly url: string;
  /**
   * Resolves when the response headers arrive, whatever the status. Rejects with ORIGIN_UNAVAILABLE, ORIGIN_STALLED or
   * ORIGIN_BAD_RESPONSE.
   */
  request(request: HttpRequest, call: Call): Promise<HttpResponse>;
  close(): Promise<void>;
}

/** Leaves enough time for a DNS lookup that has to skip two unresponsive name servers. */
const CONNECT_TIMEOUT_MS = 20_000;
const MAX_DRAINED_BYTES = 64 * 1024;

const TLS_ERROR = /CERT|TLS|SSL|SELF_SIGNED|UNABLE_TO/;

/** `caFile` is a file or directory of PEM CA certificates. Default: the host's trust store. */
export function createHttpClient(baseUrl: string, { caFile }: { readonly caFile: string | undefined }): HttpClient {
  const server = { url: parseUrl(baseUrl), caFile };
  const { origin, pathname } = server.url;
  const prefix = pathname.replace(/\/+$/, '');
  resolveInAdvance(server);
  const pool = createConnectionPool(server, { connectTimeoutMs: CONNECT_TIMEOUT_MS });
  return {
    url: origin + prefix,
    async request({ path, what, ...request }, call) {
      const ending = new AbortController();
      const headers = { 'accept-encoding': 'identity', 'user-agent': 'quarry', ...request.headers };
      try {
        const sent = pool.request(prefix + path, { ...request, headers, signal: ending.signal });
        return responseOf(await call.wait(sent, what, { isQueued: true }), what, call);
      } catch (cause) {
        ending.abort();
        call.signal.throwIfAborted();
        throw requestError(cause, origin, what);
      }
    },
    close: pool.close,
  };
}

function responseOf({ status, headers, body: received }: ReceivedResponse, what: string, call: Call): HttpResponse {
  const { clock, idleTimeoutMs, signal } = call;
  const encoding = headers['content-encoding']?.toString();
  const body: Readable = isCompression(encoding) ? decompressed(received, encoding) : received;
  const hidden = body === received ? [] : ['content-encoding', 'content-length'];
  const read = () => readBody(body, { clock, what, firstBlockMs: idleTimeoutMs, stallMs: idleTimeoutMs, signal });
  const drain = async (): Promise<void> => {
    let bytes = 0;
    for await (const { length } of read()) {
      bytes += length;
      if (bytes > MAX_DRAINED_BYTES) return;
    }
  };
  return {
    status,
    header: (name) => (hidden.includes(name) ? undefined : headers[name]?.toString()),
    body,
    read,
    discard: () => drain().catch(() => {}), // only the connection is lost
  };
}

function requestError(cause: unknown, origin: string, what: string): OriginError {
  if (cause instanceof OriginError) return cause;
  const code = errorCode(cause) ?? '';
  const details = { origin, code };
  if (isNotHttp(cause))
    return new OriginError('ORIGIN_BAD_RESPONSE', `${what}: ${origin} is not an HTTP server`, { details, cause });
  if (TLS_ERROR.test(code)) {
    const message = `${what}: the certificate of ${origin} is not trusted (${code}). Check its host name, validity period and issuer`;
    return new OriginError('ORIGIN_UNAVAILABLE', message, { details, cause });
  }
  const message = `${what}: cannot reach ${origin} (${code || messageOf(cause)}). Check that the server is running and that the URL is correct`;
  return new OriginError('ORIGIN_UNAVAILABLE', message, { details, cause, canRetry: true });
}

function parseUrl(url: string): URL {
  // Leave the URL out of the message, because it could contain a password.
  const why = {
    syntax: 'is not valid. Example: http://controller:9292',
    scheme: `starts with ${URL.parse(url)?.protocol} instead of http: or https:`,
    credentials: 'contains a user name or password, which would appear in logs. Remove them',
    query: 'contains a query or a fragment. Remove everything from "?" or "#" onward',
  };
  return parseBaseUrl(url, (problem) => new OriginError('ORIGIN_BAD_URL', `the origin URL ${why[problem]}`));
}

/** Returns the error for an unsuccessful response, and discards the body so that the connection can be reused. */
export async function failed(
  response: HttpResponse,
  what: string,
  details: Readonly<Record<string, unknown>>,
): Promise<OriginError> {
  await response.discard();
  return statusError(response, what, details);
}

/**
 * Reads a JSON response body. `server` is the service that was expected to respond, for the error message.
 * @throws OriginError ORIGIN_BAD_RESPONSE
 */
export async function readJson(response: HttpResponse, what: string, server: 'Glance' | 'Keystone'): Promise<unknown> {
  const { maxMetadataBytes } = originDefaults;
  const bad = (why: string, cause?: unknown): OriginError =>
    new OriginError('ORIGIN_BAD_RESPONSE', `${what}: ${why}. Check that the URL points to ${server}`, { cause });
  const parts: Uint8Array[] = [];
  let bytes = 0;
  for await (const part of withShortStrings(response.read())) {
    bytes += part.length;
    if (bytes > maxMetadataBytes) throw bad(`the response is larger than ${maxMetadataBytes} bytes`);
    parts.push(part);
  }
  try {
    return JSON.parse(Buffer.concat(parts).toString('utf8'));
  } catch (cause) {
    throw bad('the response is not JSON', cause);
  }
}
