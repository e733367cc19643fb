import http, { type ClientRequest, type IncomingMessage } from 'node:http';
import https from 'node:https';
import { isIP, type LookupFunction } from 'node:net';
import type { ConnectionOptions } from 'node:tls';
import {
  requestOverHttp,
  createLookup,
  createStallWatch,
  errorCode,
  isCertificateError,
  messageOf,
  readOverHttp,
  secureContextOf,
  type Clock,
} from '@quarry/runtime';
import type { DataRequest } from '@quarry/runtime';
import { GatewayError, type GatewayErrorCode } from '../gateway-error.ts';
import { endToEndHeaders, findHeader, type RawHeaders } from '../headers.ts';
import type { GatewayTuning } from '../options.ts';
import { sendBody } from './send-body.ts';
import type { UpstreamAnswer, UpstreamRequest } from './upstream-messages.ts';

/** Address and timeouts of a Glance server. */
export interface GlanceServer {
  readonly address: URL;
  readonly host: string;
  readonly port: number;
  readonly lookup: LookupFunction;
  /** Returns the options for one new connection. Undefined: without encryption. */
  readonly tls: (() => ConnectionOptions) | undefined;
  /** Adds the path of Glance's base URL to the path of a request. */
  readonly pathOf: (path: string) => string;
  readonly limits: Pick<GatewayTuning, 'stallMs' | 'acceptMs' | 'answerMs' | 'maxHeaderBytes'>;
  readonly clock: Clock;
  /** Aborts when the gateway closes. */
  readonly closing: AbortSignal;
}

/** Methods that the gateway or the client may repeat without harm (RFC 9110, 9.2.1). */
export const SAFE_METHODS: ReadonlySet<string> = new Set(['GET', 'HEAD', 'OPTIONS']);

/** Without a length these would be sent chunked by Node. */
const EXPECTS_BODY = new Set(['POST', 'PUT', 'PATCH']);

/** @throws GatewayError GATEWAY_BAD_ADDRESS */
export function findGlance(
  { url, caFile }: { readonly url: string; readonly caFile?: string | undefined },
  deps: Pick<GlanceServer, 'clock' | 'closing' | 'limits'>,
): GlanceServer {
  const address = parseUrl(url);
  const prefix = address.pathname.replace(/\/+$/, '');
  const isTls = address.protocol === 'https:';
  const host = address.hostname.replace(/^\[|\]$/g, '');
  if (isTls) checkCaCertificates(caFile);
  // Named here: Node would take it from the Host header, which is the client's.
  const servername = isIP(host) ? '' : host;
  return {
    ...deps,
    address,
    host,
    lookup: createLookup(deps.clock, host),
    port: Number(address.port) || (isTls ? 443 : 80),
    tls: isTls
      ? () => ({ rejectUnauthorized: true, secureContext: secureContextOf({ caFile }), servername })
      : undefined,
    pathOf: (path) => (path.startsWith('/') ? prefix + path : path),
  };
}

/** Reads the data of an image with less CPU time than `sendRequest`. Undefined: the answer needs `sendRequest`. */
export function readData(glance: GlanceServer, request: UpstreamRequest): Promise<UpstreamAnswer | undefined> {
  return whileAnswering(glance, request, async (sent) => {
    const { host, port } = glance;
    const answer = await readOverHttp({ ...sent, host, port, path: glance.pathOf(request.path) });
    return answer && { ...answer, header: (name) => findHeader(answer.rawHeaders, name) };
  });
}

/** Sends a GET of the gateway itself. Its answer is no image, and no client gets it. */
export function readMetadata(glance: GlanceServer, request: UpstreamRequest): Promise<UpstreamAnswer> {
  return whileAnswering(glance, request, async (sent) => {
    const url = glance.address.origin + glance.pathOf(request.path);
    const { headers, ...answer } = await requestOverHttp(url, {
      ...sent,
      maxHeaderBytes: glance.limits.maxHeaderBytes,
    });
    const rawHeaders = Object.entries(headers).flatMap(([name, all = []]) =>
      [all].flat().flatMap((one) => [name, one]),
    );
    return { ...answer, rawHeaders, header: (name) => findHeader(rawHeaders, name) };
  });
}

type Sent = Pick<DataRequest, 'lookup' | 'tls' | 'signal' | 'onConnect'> & { readonly headers: string[] };

/** Limits the time to connect and the time until the headers arrive, for a request without a body. */
async function whileAnswering<Answer>(
  glance: GlanceServer,
  { method, rawHeaders, ...request }: UpstreamRequest,
  send: (sent: Sent) => Promise<Answer>,
): Promise<Answer> {
  const { clock, limits } = glance;
  const silent = new AbortController();
  const signal = AbortSignal.any([request.signal, glance.closing, silent.signal]);
  let isConnected = false;
  const onSilent = (): void =>
    silent.abort(failed(glance, { method, isConnected }, 'GATEWAY_STALLED', silence(isConnected)));
  let cancel = clock.after(limits.answerMs, onSilent);
  try {
    return await send({
      lookup: glance.lookup,
      tls: glance.tls?.(),
      headers: messageHeaders(rawHeaders, method, false, glance.address.host),
      signal,
      onConnect() {
        isConnected = true;
        cancel();
        cancel = clock.after(limits.answerMs, onSilent);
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
 * Sends a request with Node's HTTP client. Rejects with a StaleConnection if a kept connection had just been closed by
 * Glance.
 */
export function sendRequest(
  glance: GlanceServer,
  { method, path, rawHeaders, body, onDone, signal, onContinue }: UpstreamRequest,
  agent: http.Agent,
): Promise<UpstreamAnswer> {
  const { clock, tls, limits } = glance;
  return new Promise((resolve, reject) => {
    const isSafe = SAFE_METHODS.has(method);
    let isConnected = false;
    let answered: IncomingMessage | undefined;
    const headers = messageHeaders(rawHeaders, method, body !== undefined, glance.address.host);
    const sent: ClientRequest = (tls ? https : http).request({
      ...tls?.(),
      host: glance.host,
      port: glance.port,
      method,
      path: glance.pathOf(path),
      headers,
      agent,
      setHost: false,
      maxHeaderSize: limits.maxHeaderBytes,
    });
    const fail = (code: GatewayErrorCode, why: string, cause?: unknown): GatewayError =>
      failed(glance, { method, isConnected }, code, why, cause);
    const end = (reason: unknown): void => {
      if (answered) answered.destroy(reason instanceof Error ? reason : undefined);
      else sent.destroy();
      reject(reason);
    };
    const onAbort = (): void => end(signal.aborted ? signal.reason : glance.closing.reason);
    const stop = (): void => {
      watch.stop();
      signal.removeEventListener('abort', onAbort);
      glance.closing.removeEventListener('abort', onAbort);
    };
    const silent = (): void => end(fail('GATEWAY_STALLED', silence(isConnected)));
    let watch = createStallWatch(clock, limits.answerMs, silent);
    watch.expect();
    signal.addEventListener('abort', onAbort, { once: true });
    glance.closing.addEventListener('abort', onAbort, { once: true });

    sent.on('socket', (socket) => {
      const ready = (): void => {
        isConnected = true;
        watch.stop();
        // Requests that change something may take any time. They stall only if Glance does not accept their body.
        watch = createStallWatch(clock, isSafe ? limits.answerMs : limits.acceptMs, silent);
        if (isSafe) watch.expect();
      };
      if (sent.reusedSocket) ready();
      else socket.once(tls ? 'secureConnect' : 'connect', ready);
    });
    sent.on('continue', () => onContinue?.());
    sent.on('response', (answer) => {
      answered = answer;
      watch.stop();
      answer.on('error', () => {}); // the reader of the body gets the error too
      answer.once('close', () => {
        stop();
        // A server that answered in the middle of the body may not read on. This frees the writer that waits for it.
        if (!sent.writableEnded) sent.destroy();
      });
      resolve(answerOf(answer));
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
      reject(fail('GATEWAY_GLANCE_UNREACHABLE', `closed the connection before it answered. ${LOOK_THERE}`));
    });
    if (body === undefined) return void sent.end();
    sendBody(body, sent, {
      waiting: () => watch.expect(),
      moving: () => watch.pause(),
      done: onDone,
    }).catch((error: unknown) => {
      // A body that breaks off must not look like one that ended.
      if (!answered) end(error);
      else sent.destroy();
    });
  });
}

/** A kept connection was closed by the other side while we wrote to it. */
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

function answerOf(answer: IncomingMessage): UpstreamAnswer {
  const { rawHeaders } = answer;
  return {
    status: answer.statusCode ?? 0,
    statusMessage: answer.statusMessage ?? '',
    rawHeaders,
    header: (name) => findHeader(rawHeaders, name),
    body: answer,
  };
}

function silence(isConnected: boolean): string {
  const what = isConnected ? 'stopped answering' : 'does not accept connections';
  return `${what}. Quarry itself works: check the load of Glance`;
}

const NOT_HTTP = 'sent an answer that is not HTTP';
const LOOK_THERE = 'Quarry itself works: look at Glance';

const REASONS: Readonly<Record<string, string>> = {
  ECONNREFUSED: 'connection refused',
  ECONNRESET: 'connection closed',
  EHOSTUNREACH: 'no route to the host',
  ENOTFOUND: 'unknown host name',
  ETIMEDOUT: 'no answer',
  UND_ERR_SOCKET: 'connection closed',
};

function describeUnreachable(error: Error): string {
  if (isCertificateError(error))
    return `has a certificate that this host does not trust (${messageOf(error)}). Check its name and its dates, and add its authority to origin.caFile, or without that setting to this host`;
  return `is not reachable (${REASONS[errorCode(error) ?? ''] ?? error.message}). ${LOOK_THERE}`;
}

function parseUrl(url: string): URL {
  const bad = (why: string, cause?: unknown): GatewayError =>
    new GatewayError('GATEWAY_BAD_ADDRESS', `the URL of Glance ${why}`, { cause });
  let parsed: URL;
  try {
    parsed = new URL(url);
  } catch (error) {
    throw bad(`is not valid: ${JSON.stringify(url)}. Example: http://HOST:9292`, error);
  }
  if (parsed.protocol !== 'http:' && parsed.protocol !== 'https:') throw bad('must begin with http:// or https://');
  if (parsed.username !== '' || parsed.password !== '') throw bad('must not have a user name or password');
  if (parsed.search !== '' || parsed.hash !== '') throw bad('must not have a query or a fragment');
  return parsed;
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

/** Node puts the bytes that it could not parse into its errors: they must not get into a log. */
function bare(cause: unknown): unknown {
  if (!(cause instanceof Error)) return undefined;
  return new Error(cause.message);
}

function failed(
  { address }: GlanceServer,
  { method, isConnected }: { readonly method: string; readonly isConnected: boolean },
  code: GatewayErrorCode,
  why: string,
  cause?: unknown,
): GatewayError {
  const details = { glance: address.origin, method, isConnected };
  const canRetry = SAFE_METHODS.has(method) || !isConnected;
  return new GatewayError(code, `Glance at ${address.origin} ${why}`, { details, cause: bare(cause), canRetry });
}
