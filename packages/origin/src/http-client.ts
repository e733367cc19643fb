import { isIP } from 'node:net';
import type { Readable } from 'node:stream';
import { errorCode, readOverHttp, trustHostAuthorities } from '@quarry/runtime';
import type { errors, Pool } from 'undici';
import type { Call } from './call-scope.ts';
import { originDefaults, OriginError, type OriginErrorCode } from './options.ts';

export interface HttpRequest {
  readonly method: 'GET' | 'HEAD' | 'POST';
  /** Path after the base URL, with its leading slash. */
  readonly path: string;
  readonly headers?: Readonly<Record<string, string>>;
  readonly body?: string;
  /** The requested object, for messages. */
  readonly what: string;
  /** Expected size of the body of an image. */
  readonly dataBytes?: number | undefined;
}

export interface HttpResponse {
  readonly status: number;
  /** `name` in lower case. Undefined if the header is missing or repeated. */
  header(name: string): string | undefined;
  /** Reads the body once. Rejects with ORIGIN_TRUNCATED or ORIGIN_STALLED. */
  read(): AsyncGenerator<Uint8Array, void, undefined>;
  /** Discards the body. Reads a small one to its end, so that the connection can be used again. */
  discard(): Promise<void>;
}

export interface HttpClient {
  readonly url: string;
  /**
   * Resolves after the headers, with any status. Rejects with ORIGIN_UNAVAILABLE, ORIGIN_STALLED or ORIGIN_BAD_ANSWER.
   */
  request(request: HttpRequest, call: Call): Promise<HttpResponse>;
  close(): Promise<void>;
}

/** A body of this size is worth a connection of its own, which needs a quarter of undici's CPU time. */
const MIN_OWN_CONNECTION_BYTES = 2 ** 20;

const TLS_ERROR = /CERT|TLS|SSL|SELF_SIGNED|UNABLE_TO/;

/**
 * HTTP/1.1 client for one origin, without retries. It follows no redirects, because they could send a token to another
 * server. The number of connections is not limited: a request that waits for a connection would look like a silent
 * origin. `ca`: certificate authorities (PEM) instead of those of the system.
 */
export function createHttpClient(baseUrl: string, { ca }: { readonly ca?: string | undefined } = {}): HttpClient {
  const base = parseBaseUrl(baseUrl);
  const prefix = base.pathname.replace(/\/+$/, '');
  const isTls = base.protocol === 'https:';
  const host = base.hostname.replace(/^\[|\]$/g, '');
  // The call measures idle times with its own clock.
  const options: Pool.Options = {
    headersTimeout: 0,
    bodyTimeout: 0,
    allowH2: false,
    keepAliveTimeout: 4_000,
    ...(ca !== undefined && { connect: { ca } }),
  };
  const closing = new AbortController();
  let opened: Promise<{ readonly pool: Pool; readonly errors: HttpErrors }> | undefined;
  // Loads undici only when needed: it is a third of a node's code, and most nodes use no HTTP origin. The default
  // export of a CommonJS module allows the bundle to omit the rest.
  const open = (): NonNullable<typeof opened> =>
    (opened ??= import('undici').then(({ default: undici }) => {
      if (isTls && ca === undefined) trustHostAuthorities();
      return { pool: new undici.Pool(base.origin, options), errors: undici.errors };
    }));

  return {
    url: base.origin + prefix,
    async request({ method, path, headers = {}, body: sentBody, what, dataBytes = 0 }, call) {
      const { pool, errors: httpErrors } = await open();
      const isNotHttp = (cause: unknown): boolean =>
        cause instanceof httpErrors.HTTPParserError || cause instanceof httpErrors.HeadersOverflowError;
      const ending = new AbortController();
      const sentHeaders = { 'accept-encoding': 'identity', 'user-agent': 'quarry', ...headers };
      const exchange = { what, call, isNotHttp };
      try {
        if (dataBytes >= MIN_OWN_CONNECTION_BYTES) {
          const asked = readOverHttp({
            host,
            port: Number(base.port) || (isTls ? 443 : 80),
            tls: isTls ? { servername: isIP(host) ? '' : host, ...(ca !== undefined && { ca }) } : undefined,
            path: prefix + path,
            headers: Object.entries({ host: base.host, ...sentHeaders }).flat(),
            signal: AbortSignal.any([ending.signal, closing.signal]),
          });
          const answer = await call.wait(asked, what);
          if (answer) return responseOf(answer.status, headersOf(answer.rawHeaders), answer.body, exchange);
        }
        const sent = pool.request({
          method,
          path: prefix + path,
          headers: sentHeaders,
          signal: ending.signal,
          ...(sentBody !== undefined && { body: sentBody }),
          reset: false, // otherwise undici closes the connection after each HEAD request
          highWaterMark: originDefaults.bodyBufferBytes,
        });
        const { statusCode, headers: answered, body } = await call.wait(sent, what);
        body.on('error', () => {}); // the reader of the body gets this error
        return responseOf(statusCode, answered, body, exchange);
      } catch (cause) {
        ending.abort();
        throw requestError(cause, base.origin, exchange);
      }
    },
    async close() {
      closing.abort(new Error('the client is closed'));
      await (await opened)?.pool.destroy();
    },
  };
}

type Body = Readable & Partial<Pick<Awaited<ReturnType<Pool['request']>>['body'], 'dump'>>;
type HttpErrors = typeof errors;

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

/** By lower-case name. Repeated headers have several values. */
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
    return new OriginError('ORIGIN_BAD_ANSWER', `${what}: ${origin} is not an HTTP server`, { details, cause });
  if (TLS_ERROR.test(code)) {
    const message = `${what}: the certificate of ${origin} is not trusted (${code}). Check its name, its dates and its issuer`;
    return new OriginError('ORIGIN_UNAVAILABLE', message, { details, cause });
  }
  const said = cause instanceof Error ? cause.message : String(cause);
  const message = `${what}: cannot reach ${origin} (${code || said}). Check that it runs and that the URL is correct`;
  return new OriginError('ORIGIN_UNAVAILABLE', message, { details, cause, canRetry: true });
}

function bodyError(cause: unknown, receivedBytes: number, { what, call, isNotHttp }: Exchange): unknown {
  if (call.signal.aborted) return call.signal.reason;
  if (cause instanceof OriginError) return cause;
  const code = errorCode(cause) ?? '';
  const details = { receivedBytes, code };
  if (isNotHttp(cause))
    return new OriginError('ORIGIN_BAD_ANSWER', `${what}: the body is not valid HTTP`, { details, cause });
  const message = `${what}: the connection ended early, after ${receivedBytes} bytes (${code})`;
  return new OriginError('ORIGIN_TRUNCATED', message, { details, cause, canRetry: true });
}

function parseBaseUrl(text: string): URL {
  const bad = (why: string): OriginError =>
    // The URL may contain a password, so it is not in the message.
    new OriginError('ORIGIN_BAD_URL', `the URL of the origin ${why}`);
  let url: URL;
  try {
    url = new URL(text);
  } catch {
    throw bad('is not valid. Example: http://controller:9292');
  }
  if (url.protocol !== 'http:' && url.protocol !== 'https:')
    throw bad(`begins with ${url.protocol} instead of http: or https:`);
  if (url.username !== '' || url.password !== '')
    throw bad('has a user name or a password, which would appear in logs. Remove them');
  if (url.search !== '' || url.hash !== '') throw bad('has a query or a fragment. Remove everything from "?" or "#"');
  return url;
}

/** Status codes that origins check. */
export const httpStatus = {
  ok: 200,
  created: 201,
  noContent: 204,
  partialContent: 206,
  badRequest: 400,
  unauthorized: 401,
  methodNotAllowed: 405,
  notImplemented: 501,
} as const;

/** Returns the error for a status that is no success. `what` is the requested object, for the message. */
export function statusError(status: number, what: string, details: Readonly<Record<string, unknown>>): OriginError {
  const error = (code: OriginErrorCode, says: string, canRetry = false): OriginError =>
    new OriginError(code, `${what}: ${says} (HTTP ${status})`, { details: { ...details, status }, canRetry });
  switch (status) {
    case httpStatus.noContent:
      return error('ORIGIN_NO_DATA', 'the image has no data. Check that its upload finished');
    case httpStatus.unauthorized:
      return error('ORIGIN_UNAUTHORIZED', 'the token is missing, wrong or expired. Renew it');
    case 403:
      return error(
        'ORIGIN_FORBIDDEN',
        'access denied. Check the role of the token, and whether the image is deactivated',
      );
    case 404:
      return error('ORIGIN_NOT_FOUND', 'not found, or not visible with this token');
    case 410:
      return error('ORIGIN_GONE', 'it was deleted');
    case 416:
      return error('ORIGIN_CHANGED', 'it became smaller while Quarry read it');
    default:
      if (status === 408 || status === 429 || status >= 500)
        return error('ORIGIN_UNAVAILABLE', 'the server cannot answer now. Look at its log', true);
      if (status >= 300 && status < 400)
        return error(
          'ORIGIN_BAD_ANSWER',
          'the server redirects to another URL. Quarry does not follow redirects: set the new URL',
        );
      return error('ORIGIN_BAD_ANSWER', 'unexpected answer');
  }
}
