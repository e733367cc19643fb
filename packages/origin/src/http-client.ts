import type { Readable } from 'node:stream';
import {
  errorCode,
  loadUndici,
  poolPerTrustStore,
  readOverHttp,
  resolveInAdvance,
  undiciConnector,
} from '@quarry/runtime';
import type Undici from 'undici';
import type { Agent, Dispatcher } from 'undici';
import type { Call } from './call-scope.ts';
import { originDefaults, OriginError, type OriginErrorCode } from './options.ts';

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

export interface HttpResponse {
  readonly status: number;
  /** Returns a header's value, or undefined if the header is missing or repeated. `name` must be lowercase. */
  header(name: string): string | undefined;
  /** Yields the body. Can be called only once. Rejects with ORIGIN_TRUNCATED or ORIGIN_STALLED. */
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

/**
 * A body of at least this size is read over a dedicated connection, which takes a quarter of the CPU time that undici
 * does.
 */
const MIN_OWN_CONNECTION_BYTES = 2 ** 20;

/** Leaves enough time for a DNS lookup that has to skip two unresponsive name servers. */
const CONNECT_TIMEOUT_MS = 20_000;

const TLS_ERROR = /CERT|TLS|SSL|SELF_SIGNED|UNABLE_TO/;

interface HttpClientOptions {
  /** A file or directory of PEM CA certificates. Default: the host's trust store. */
  readonly caFile?: string | undefined;
}

/**
 * Creates an HTTP/1.1 client for one origin. It does not retry, and it does not follow redirects because requests carry
 * tokens. The number of connections is unlimited, because a request waiting for a connection would look like a stalled
 * origin.
 */
export function createHttpClient(baseUrl: string, { caFile }: HttpClientOptions = {}): HttpClient {
  const base = parseBaseUrl(baseUrl);
  const prefix = base.pathname.replace(/\/+$/, '');
  const server = { url: base, caFile };
  resolveInAdvance(server);
  const closing = new AbortController();
  // Disable undici's timeouts, because `Call` enforces the idle timeout with its own clock.
  const options: Agent.Options = {
    headersTimeout: 0,
    bodyTimeout: 0,
    allowH2: false,
    keepAliveTimeout: 4_000,
  };
  const agents = new Set<Agent>();
  const createAgent = (undici: typeof Undici): Agent => {
    // undici does not cancel a connection attempt when its request is aborted.
    const connect = undiciConnector(server, { signal: closing.signal, timeoutMs: CONNECT_TIMEOUT_MS });
    const agent = new undici.Agent({ ...options, connect });
    agents.add(agent);
    return agent;
  };
  const retire = (agent: Agent): void =>
    void agent.close().then(
      () => agents.delete(agent),
      () => {}, // the client has destroyed the agent in the meantime
    );
  let currentAgent: (() => Agent) | undefined;

  const send = async (request: HttpRequest, call: Call): Promise<HttpResponse> => {
    const { method, body: sentBody, what, dataBytes = 0 } = request;
    const undici = await loadUndici();
    const path = prefix + request.path;
    const isNotHttp = (cause: unknown): boolean =>
      cause instanceof undici.errors.HTTPParserError || cause instanceof undici.errors.HeadersOverflowError;
    const ending = new AbortController();
    const headers = { 'accept-encoding': 'identity', 'user-agent': 'quarry', ...request.headers };
    const exchange = { what, call, isNotHttp };
    try {
      closing.signal.throwIfAborted();
      if (dataBytes >= MIN_OWN_CONNECTION_BYTES) {
        const requested = readOverHttp({
          server,
          path,
          dataBytes,
          headers: Object.entries({ host: base.host, ...headers }).flat(),
          signal: AbortSignal.any([ending.signal, closing.signal]),
        });
        const answer = await call.wait(requested, what, { isQueued: true });
        if (answer) return responseOf(answer.status, headersOf(answer.rawHeaders), answer.body, exchange);
      }
      currentAgent ??= poolPerTrustStore(server, () => createAgent(undici), retire);
      const sent = currentAgent().request({
        origin: base.origin,
        method,
        path,
        headers,
        signal: ending.signal,
        ...(sentBody !== undefined && { body: sentBody }),
        highWaterMark: originDefaults.bodyBufferBytes,
      });
      const { statusCode, headers: answered, body } = await call.wait(sent, what, { isQueued: true });
      body.on('error', () => {}); // the error also reaches the body's reader
      return responseOf(statusCode, answered, body, exchange);
    } catch (cause) {
      ending.abort();
      throw requestError(cause, base.origin, exchange);
    }
  };

  return {
    url: base.origin + prefix,
    request: send,
    async close() {
      closing.abort(new Error('the client is closed'));
      await Promise.all(Array.from(agents, (agent) => agent.destroy()));
    },
  };
}

type Body = Readable & Partial<Pick<Dispatcher.ResponseData['body'], 'dump'>>;

/** State of one request. */
interface Exchange {
  readonly what: string;
  readonly call: Call;
  readonly isNotHttp: (cause: unknown) => boolean;
}

function responseOf(
  status: number,
  headers: Readonly<Record<string, string | string[] | undefined>>,
  body: Body,
  exchange: Exchange,
): HttpResponse {
  const { what, call } = exchange;
  return {
    status,
    header(name) {
      const value = headers[name];
      return typeof value === 'string' ? value : undefined;
    },
    async *read() {
      const chunks = body[Symbol.asyncIterator]();
      let receivedBytes = 0;
      try {
        for (;;) {
          const { done, value } = await call.wait(chunks.next() as Promise<IteratorResult<Buffer, undefined>>, what);
          if (done) return;
          receivedBytes += value.length;
          yield value;
        }
      } catch (cause) {
        throw bodyError(cause, receivedBytes, exchange);
      } finally {
        body.destroy();
      }
    },
    async discard() {
      if (!body.dump) return void body.destroy();
      await call.wait(body.dump({ limit: 64 * 1024 }), what).catch(() => body.destroy());
    },
  };
}

/** Indexes headers by lowercase name. A repeated header becomes an array of values. */
function headersOf(rawHeaders: readonly string[]): Readonly<Record<string, string | string[]>> {
  const headers: Record<string, string | string[]> = {};
  for (let i = 0; i + 1 < rawHeaders.length; i += 2) {
    const [name = '', value = ''] = rawHeaders.slice(i, i + 2);
    const earlier = headers[name.toLowerCase()];
    headers[name.toLowerCase()] = earlier === undefined ? value : [earlier, value].flat();
  }
  return headers;
}

function requestError(cause: unknown, origin: string, { what, call, isNotHttp }: Exchange): unknown {
  if (call.signal.aborted) return call.signal.reason;
  if (cause instanceof OriginError) return cause;
  const code = errorCode(cause) ?? '';
  const details = { origin, code };
  if (isNotHttp(cause))
    return new OriginError('ORIGIN_BAD_RESPONSE', `${what}: ${origin} is not an HTTP server`, { details, cause });
  if (TLS_ERROR.test(code)) {
    const message = `${what}: the certificate of ${origin} is not trusted (${code}). Check its host name, validity period and issuer`;
    return new OriginError('ORIGIN_UNAVAILABLE', message, { details, cause });
  }
  const causeText = cause instanceof Error ? cause.message : String(cause);
  const message = `${what}: cannot reach ${origin} (${code || causeText}). Check that the server is running and that the URL is correct`;
  return new OriginError('ORIGIN_UNAVAILABLE', message, { details, cause, canRetry: true });
}

function bodyError(cause: unknown, receivedBytes: number, { what, call, isNotHttp }: Exchange): unknown {
  if (call.signal.aborted) return call.signal.reason;
  if (cause instanceof OriginError) return cause;
  const code = errorCode(cause) ?? '';
  const details = { receivedBytes, code };
  if (isNotHttp(cause))
    return new OriginError('ORIGIN_BAD_RESPONSE', `${what}: the response body is not valid HTTP`, { details, cause });
  const message = `${what}: the connection closed prematurely after ${receivedBytes} bytes (${code})`;
  return new OriginError('ORIGIN_TRUNCATED', message, { details, cause, canRetry: true });
}

function parseBaseUrl(text: string): URL {
  const bad = (why: string): OriginError =>
    // Leave the URL out of the message, because it could contain a password.
    new OriginError('ORIGIN_BAD_URL', `the origin URL ${why}`);
  let url: URL;
  try {
    url = new URL(text);
  } catch {
    throw bad('is not valid. Example: http://controller:9292');
  }
  if (url.protocol !== 'http:' && url.protocol !== 'https:')
    throw bad(`starts with ${url.protocol} instead of http: or https:`);
  if (url.username !== '' || url.password !== '')
    throw bad('contains a user name or password, which would appear in logs. Remove them');
  if (url.search !== '' || url.hash !== '')
    throw bad('contains a query or a fragment. Remove everything from "?" or "#" onward');
  return url;
}

/** HTTP status codes that the origins check for. */
export const httpStatus = {
  ok: 200,
  created: 201,
  noContent: 204,
  partialContent: 206,
  badRequest: 400,
  unauthorized: 401,
  forbidden: 403,
  notFound: 404,
  rangeNotSatisfiable: 416,
} as const;

/** Maps an unsuccessful HTTP status to an error. `what` describes the requested object for the message. */
export function statusError(status: number, what: string, details: Readonly<Record<string, unknown>>): OriginError {
  const error = (code: OriginErrorCode, problem: string, canRetry = false): OriginError =>
    new OriginError(code, `${what}: ${problem} (HTTP ${status})`, { details: { ...details, status }, canRetry });
  switch (status) {
    case httpStatus.noContent:
      return error('ORIGIN_NO_DATA', 'the image has no data. Check that its upload finished');
    case httpStatus.unauthorized:
      return error('ORIGIN_UNAUTHORIZED', 'the token is missing, invalid or expired. Renew it');
    case 403:
      return error('ORIGIN_FORBIDDEN', "access denied. Check the token's role, and whether the image is deactivated");
    case 404:
      return error('ORIGIN_NOT_FOUND', 'not found, or not visible with this token');
    case 410:
      return error('ORIGIN_GONE', 'it has been deleted');
    case httpStatus.rangeNotSatisfiable:
      return error('ORIGIN_CHANGED', 'the image shrank while Quarry was reading it');
    default:
      if (status === 408 || status === 429 || status >= 500)
        return error('ORIGIN_UNAVAILABLE', 'the server is temporarily unavailable. Check its log', true);
      if (status >= 300 && status < 400)
        return error(
          'ORIGIN_BAD_RESPONSE',
          'the server redirects to another URL. Quarry does not send tokens to redirect targets, so configure the new URL',
        );
      return error('ORIGIN_BAD_RESPONSE', 'unexpected response');
  }
}
