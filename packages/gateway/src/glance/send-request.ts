import http, { type ClientRequest, type IncomingMessage } from 'node:http';
import {
  parseBaseUrl,
  requestOverHttp,
  connectToServer,
  createStallWatch,
  errorCode,
  isCertificateError,
  messageOf,
  readOverHttp,
  resolveInAdvance,
  secureContextOf,
  type Clock,
} from '@quarry/runtime';
import type { DataRequest, HttpServer } from '@quarry/runtime';
import { GatewayError, type GatewayErrorCode } from '../gateway-error.ts';
import { endToEndHeaders, findHeader, type RawHeaders } from '../headers.ts';
import type { GatewayTuning } from '../options.ts';
import type { AgentRequestOptions } from './agents.ts';
import { sendBody } from './send-body.ts';
import type { UpstreamResponse, UpstreamRequest } from './upstream-messages.ts';

/** Address and timeouts of a Glance server. */
export interface GlanceServer extends HttpServer {
  /** Prefixes a request path with the path of Glance's base URL. */
  readonly pathOf: (path: string) => string;
  readonly limits: Pick<GatewayTuning, 'stallMs' | 'responseMs' | 'maxHeaderBytes' | 'socketBufferBytes'>;
  readonly clock: Clock;
  /** Aborts when the gateway shuts down. */
  readonly closing: AbortSignal;
}

/** Methods that the gateway or the client can safely retry (RFC 9110, 9.2.1). */
export const SAFE_METHODS: ReadonlySet<string> = new Set(['GET', 'HEAD', 'OPTIONS']);

/** Methods for which Node uses chunked encoding unless `Content-Length` is set. */
const EXPECTS_BODY = new Set(['POST', 'PUT', 'PATCH']);

/** @throws GatewayError GATEWAY_BAD_ADDRESS */
export function findGlance(
  { url, caFile }: { readonly url: string; readonly caFile?: string | undefined },
  deps: Pick<GlanceServer, 'clock' | 'closing' | 'limits'>,
): GlanceServer {
  const address = parseUrl(url);
  const prefix = address.pathname.replace(/\/+$/, '');
  if (address.protocol === 'https:') checkCaCertificates(caFile);
  resolveInAdvance({ url: address });
  return { ...deps, url: address, caFile, pathOf: (path) => (path.startsWith('/') ? prefix + path : path) };
}

/**
 * Downloads image data using less CPU time than `sendRequest`. Resolves to undefined if this fast path cannot handle
 * the response, in which case the caller must use `sendRequest`.
 */
export function readData(glance: GlanceServer, request: UpstreamRequest): Promise<UpstreamResponse | undefined> {
  return withResponseTimeout(glance, request, async (sent) => {
    const path = glance.pathOf(request.path);
    const answer = await readOverHttp({ ...sent, server: glance, path, dataBytes: request.data?.bytes });
    return answer && { ...answer, header: (name) => findHeader(answer.rawHeaders, name) };
  });
}

/** Sends one of the gateway's own GET requests, whose response is not image data and is not relayed to a client. */
export function readMetadata(glance: GlanceServer, request: UpstreamRequest): Promise<UpstreamResponse> {
  return withResponseTimeout(glance, request, async (sent) => {
    const url = glance.url.origin + glance.pathOf(request.path);
    const { headers, ...answer } = await requestOverHttp(url, {
      ...sent,
      caFile: glance.caFile,
      maxHeaderBytes: glance.limits.maxHeaderBytes,
    });
    const rawHeaders = Object.entries(headers).flatMap(([name, all = []]) =>
      [all].flat().flatMap((one) => [name, one]),
    );
    return { ...answer, rawHeaders, header: (name) => findHeader(rawHeaders, name) };
  });
}

type Sent = Pick<DataRequest, 'signal' | 'onConnect'> & { readonly headers: string[] };

/** Sends a request without a body, with one timeout for connecting and another for receiving the response headers. */
async function withResponseTimeout<Answer>(
  glance: GlanceServer,
  { method, rawHeaders, ...request }: UpstreamRequest,
  send: (sent: Sent) => Promise<Answer>,
): Promise<Answer> {
  const { clock, limits } = glance;
  const silent = new AbortController();
  const signal = AbortSignal.any([request.signal, glance.closing, silent.signal]);
  let isConnected = false;
  const onSilent = (): void =>
    silent.abort(failed(glance, { method, isConnected }, 'GATEWAY_STALLED', describeTimeout(isConnected)));
  let cancel = clock.after(limits.responseMs, onSilent);
  try {
    return await send({
      headers: messageHeaders(rawHeaders, method, false, glance.url.host),
      signal,
      onConnect() {
        isConnected = true;
        cancel();
        cancel = clock.after(limits.responseMs, onSilent);
      },
    });
  } catch (error) {
    signal.throwIfAborted();
    if (error instanceof Error && /^(HTTPParser|HeadersOverflow)Error$/.test(error.name))
      throw failed(glance, { method, isConnected }, 'GATEWAY_BAD_RESPONSE', `${NOT_HTTP}: ${error.message}`, error);
    const why = describeUnreachable(error as Error);
    throw failed(glance, { method, isConnected }, 'GATEWAY_GLANCE_UNREACHABLE', why, error);
  } finally {
    cancel();
  }
}

/**
 * Sends a request with Node's HTTP client. Rejects with `StaleConnection` if Glance had just closed the keep-alive
 * connection that the request reused.
 */
export function sendRequest(
  glance: GlanceServer,
  { method, path, rawHeaders, body, onDone, signal, onContinue }: UpstreamRequest,
  agent: http.Agent,
): Promise<UpstreamResponse> {
  const { clock, limits } = glance;
  return new Promise((resolve, reject) => {
    const isSafe = SAFE_METHODS.has(method);
    let isConnected = false;
    let answered: IncomingMessage | undefined;
    const headers = messageHeaders(rawHeaders, method, body !== undefined, glance.url.host);
    const connecting = new AbortController();
    const options: AgentRequestOptions = {
      connect: () => connectToServer(glance, { signal: connecting.signal, highWaterMark: limits.socketBufferBytes }),
      method,
      path: glance.pathOf(path),
      headers,
      agent,
      setHost: false,
      maxHeaderSize: limits.maxHeaderBytes,
    };
    const sent: ClientRequest = http.request(options);
    const fail = (code: GatewayErrorCode, why: string, cause?: unknown): GatewayError =>
      failed(glance, { method, isConnected }, code, why, cause);
    const end = (reason: unknown): void => {
      if (answered) answered.destroy(reason instanceof Error ? reason : undefined);
      else sent.destroy();
      connecting.abort();
      reject(reason);
    };
    const onAbort = (): void => end(signal.aborted ? signal.reason : glance.closing.reason);
    const stop = (): void => {
      watch.stop();
      signal.removeEventListener('abort', onAbort);
      glance.closing.removeEventListener('abort', onAbort);
    };
    const silent = (): void => end(fail('GATEWAY_STALLED', describeTimeout(isConnected)));
    const watch = createStallWatch(clock, limits.responseMs, silent);
    watch.expect();
    signal.addEventListener('abort', onAbort, { once: true });
    glance.closing.addEventListener('abort', onAbort, { once: true });

    sent.on('socket', () => {
      isConnected = true;
      // Requests that modify state wait as long as the client does, because a proxy can queue an upload for hours. TCP
      // still detects a dead peer.
      if (isSafe) watch.touch();
      else watch.stop();
    });
    sent.on('continue', () => onContinue?.());
    sent.on('response', (answer) => {
      answered = answer;
      watch.stop();
      answer.on('error', () => {}); // the error also reaches the body's reader
      answer.once('close', () => {
        stop();
        // A server that responds before the request body is complete might stop reading. Destroy the request to unblock
        // the code that is writing the body.
        if (!sent.writableEnded) sent.destroy();
      });
      resolve(responseOf(answer));
    });
    sent.on('error', (error) => {
      const isNotHttp = errorCode(error)?.startsWith('HPE_') === true;
      const failure = isNotHttp
        ? fail('GATEWAY_BAD_RESPONSE', `${NOT_HTTP}: ${error.message}`, error)
        : fail('GATEWAY_GLANCE_UNREACHABLE', describeUnreachable(error), error);
      reject(sent.reusedSocket && isSafe && !isNotHttp ? new StaleConnection(failure) : failure);
    });
    sent.on('close', () => {
      if (!answered) stop();
      reject(fail('GATEWAY_GLANCE_UNREACHABLE', `closed the connection before responding. ${CHECK_GLANCE}`));
    });
    if (body === undefined) return void sent.end();
    sendBody(body, sent, onDone).catch((error: unknown) => {
      // Abort the request, so that Glance cannot mistake a truncated body for a complete one.
      if (!answered) end(error);
      else sent.destroy();
    });
  });
}

/** The server closed a keep-alive connection while a request was being written to it. */
export class StaleConnection extends Error {
  constructor(cause: GatewayError) {
    super(cause.message, { cause });
  }
}

function messageHeaders(rawHeaders: RawHeaders, method: string, hasBody: boolean, glanceHost: string): string[] {
  const headers = endToEndHeaders(rawHeaders, hasBody ? [] : ['content-length']);
  const at = headers.findIndex((name, index) => index % 2 === 0 && name.toLowerCase() === 'host');
  if (at < 0) headers.unshift('Host', glanceHost);
  else headers[at + 1] = glanceHost;
  if (hasBody) {
    if (findHeader(headers, 'content-length') === undefined) headers.push('Transfer-Encoding', 'chunked');
  } else if (EXPECTS_BODY.has(method) || findHeader(rawHeaders, 'content-length') !== undefined) {
    headers.push('Content-Length', '0');
  }
  return headers;
}

function responseOf(answer: IncomingMessage): UpstreamResponse {
  const { rawHeaders } = answer;
  return {
    status: answer.statusCode ?? 0,
    statusMessage: answer.statusMessage ?? '',
    rawHeaders,
    header: (name) => findHeader(rawHeaders, name),
    body: answer,
  };
}

function describeTimeout(isConnected: boolean): string {
  const what = isConnected ? 'stopped responding' : 'is not accepting connections';
  return `${what}. Quarry itself is working: check the load on Glance`;
}

const NOT_HTTP = 'sent a response that is not HTTP';
const CHECK_GLANCE = 'Quarry itself is working: check Glance';

const REASONS: Readonly<Record<string, string>> = {
  ECONNREFUSED: 'connection refused',
  ECONNRESET: 'connection closed',
  EHOSTUNREACH: 'no route to host',
  ENOTFOUND: 'unknown host name',
  ETIMEDOUT: 'timed out',
  UND_ERR_SOCKET: 'connection closed',
};

function describeUnreachable(error: Error): string {
  if (isCertificateError(error))
    return `has a certificate that this host does not trust (${messageOf(error)}). Check the certificate's host name and validity period, and add its CA to origin.caFile or, if that is not set, to this host's trust store`;
  return `is not reachable (${REASONS[errorCode(error) ?? ''] ?? error.message}). ${CHECK_GLANCE}`;
}

function parseUrl(url: string): URL {
  const why = {
    syntax: `is not valid: ${JSON.stringify(url)}. Example: http://HOST:9292`,
    scheme: 'must start with http:// or https://',
    credentials: 'must not contain a user name or password',
    query: 'must not contain a query or a fragment',
  };
  return parseBaseUrl(url, (problem) => new GatewayError('GATEWAY_BAD_ADDRESS', `the Glance URL ${why[problem]}`));
}

function checkCaCertificates(caFile: string | undefined): void {
  try {
    secureContextOf({ caFile });
  } catch (cause) {
    throw new GatewayError('GATEWAY_BAD_ADDRESS', `cannot read the certificates in ${caFile}: ${messageOf(cause)}`, {
      details: { caFile },
      cause,
    });
  }
}

/**
 * Copies only an error's message. Node attaches the bytes that it failed to parse to the error, and those bytes must
 * not be logged.
 */
function withMessageOnly(cause: unknown): unknown {
  if (!(cause instanceof Error)) return undefined;
  return new Error(cause.message);
}

function failed(
  { url: address }: GlanceServer,
  { method, isConnected }: { readonly method: string; readonly isConnected: boolean },
  code: GatewayErrorCode,
  why: string,
  cause?: unknown,
): GatewayError {
  const details = { glance: address.origin, method, isConnected };
  const canRetry = SAFE_METHODS.has(method) || !isConnected;
  return new GatewayError(code, `Glance at ${address.origin} ${why}`, {
    details,
    cause: withMessageOnly(cause),
    canRetry,
  });
}
