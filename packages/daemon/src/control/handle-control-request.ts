import type { IncomingMessage, ServerResponse } from 'node:http';
import { codesOf, isCodedError, messageOf } from '@quarry/runtime';
import { anyTable, tryJson } from '@quarry/runtime/schema';
import type { ImageSize, Progress, ReadyImage } from '../common/call-types.ts';
import type { ControlEvent, ControlFailure } from './control-api.ts';
import type { Body, Caller, ControlResponse, ControlRoute, WorkOptions } from './control-call.ts';
import { ControlError } from './control-error.ts';
import type { ControlErrorCode } from './control-error.ts';

const MAX_REQUEST_BYTES = 1 << 20;

/** Authenticates the callers on one listener. */
export interface AccessControl {
  /**
   * Throws a ControlError if the caller is refused. `route` is undefined if the path does not exist, which must not be
   * revealed to a refused caller.
   */
  admit(request: IncomingMessage, route: ControlRoute | undefined): Caller;
  /** Headers added to every response. */
  readonly headers: Readonly<Record<string, string>>;
}

/** Handles a control request. The body is read only after the caller has been authorized. Never rejects. */
export async function handleControlRequest(
  deps: { readonly routes: RouteTable; readonly access: AccessControl; readonly closing: AbortSignal },
  request: IncomingMessage,
  response: ServerResponse,
): Promise<void> {
  const { routes, access, closing } = deps;
  for (const [name, value] of Object.entries(access.headers)) response.setHeader(name, value);
  const left = new AbortController();
  response.on('close', () => left.abort(clientLeft()));
  const signal = AbortSignal.any([left.signal, closing]);
  try {
    const { pathname, searchParams } = parsedUrl(request.url);
    const found = routes.find(request.method ?? '', pathname);
    const caller = access.admit(request, found?.route);
    if (!found) throw noRoute(request.method, pathname);
    const { route, rest } = found;
    const body = route.method === 'GET' ? {} : await readBody(request);
    const { headers } = request;
    await send(await route.handle({ rest, query: searchParams, headers, body, caller, signal }), response, signal);
  } catch (error) {
    if (response.headersSent) response.destroy();
    else sendFailure(response, error);
  }
}

function parsedUrl(url: string | undefined): URL {
  const parsed = URL.parse(url ?? '', 'http://quarry');
  if (parsed) return parsed;
  throw new ControlError('CONTROL_BAD_REQUEST', 'the request has an invalid path');
}

function noRoute(method: string | undefined, pathname: string): ControlError {
  return new ControlError(
    'CONTROL_NO_ROUTE',
    `this daemon does not support ${method} ${pathname}. The daemon and this command may be different versions of Quarry`,
  );
}

async function send(answer: ControlResponse, response: ServerResponse, signal: AbortSignal): Promise<void> {
  if (answer.kind === 'work') return await stream(answer.run, response, signal);
  if (answer.kind === 'ranges') return await answer.serve({ request: response.req, response, signal });
  if (answer.kind === 'json') return sendJson(response, 200, answer.value);
  const length = { 'content-length': Buffer.byteLength(answer.body) };
  response.writeHead(answer.status ?? 200, { ...length, ...answer.headers }).end(answer.body);
}

function sendFailure(response: ServerResponse, error: unknown): void {
  const status = statusOf(error);
  if (status === 401) response.setHeader('www-authenticate', 'Bearer realm="quarry"');
  // Close the connection, so that an unread body is not parsed as the next request.
  response.setHeader('connection', 'close');
  sendJson(response, status, { error: failureOf(error) });
}

async function stream(
  run: (options: WorkOptions) => Promise<unknown>,
  response: ServerResponse,
  signal: AbortSignal,
): Promise<void> {
  response.writeHead(200, { 'content-type': 'application/x-ndjson' });
  const write = (event: ControlEvent<unknown>): void => void response.write(`${JSON.stringify(event)}\n`);
  // Drop progress events under backpressure, so that a stalled client cannot exhaust memory. Results are always sent.
  const onProgress = (progress: Progress): void => {
    if (!response.writableNeedDrain) write({ event: 'progress', progress });
  };
  const onFound = (size: ImageSize): void => write({ event: 'found', size });
  const onReady = (image: ReadyImage): void => write({ event: 'ready', image });
  try {
    write({ event: 'done', result: await run({ signal, onProgress, onFound, onReady }) });
  } catch (error) {
    write({ event: 'error', error: failureOf(error) });
  }
  response.end();
}

function clientLeft(): ControlError {
  return new ControlError('CONTROL_LOST', 'the client closed the connection');
}

function sendJson(response: ServerResponse, status: number, value: unknown): void {
  const text = `${JSON.stringify(value)}\n`;
  const headers = { 'content-type': 'application/json', 'content-length': Buffer.byteLength(text) };
  response.writeHead(status, headers).end(text);
}

export function failureOf(error: unknown): ControlFailure {
  const message = messageOf(error);
  const codes = codesOf(error);
  return {
    codes: codes.length > 0 ? codes : ['INTERNAL'],
    message,
    ...(isCodedError(error) ? { details: error.details } : {}),
  };
}

async function readBody(request: IncomingMessage): Promise<Body> {
  const parts: Buffer[] = [];
  let bytes = 0;
  for await (const part of request as AsyncIterable<Buffer>) {
    bytes += part.length;
    if (bytes > MAX_REQUEST_BYTES)
      throw new ControlError('CONTROL_TOO_LARGE', `the request exceeds the limit of ${MAX_REQUEST_BYTES} bytes`);
    parts.push(part);
  }
  return bytes === 0 ? {} : parseBody(Buffer.concat(parts));
}

export function parseBody(bytes: Buffer): Body {
  const value = tryJson(anyTable, bytes.toString());
  if (value) return value;
  throw new ControlError('CONTROL_BAD_REQUEST', 'the request must be a JSON object');
}

/** Maps error codes to HTTP statuses for browsers and proxies. The CLI uses the error code instead. */
const statuses: Partial<Record<ControlErrorCode, number>> = {
  CONTROL_BAD_REQUEST: 400,
  CONTROL_UNAUTHORIZED: 401,
  CONTROL_FORBIDDEN: 403,
  CONTROL_ROLE_FORBIDDEN: 403,
  CONTROL_NO_ROUTE: 404,
  CONTROL_TOO_LARGE: 413,
  CONTROL_AUDIT_FAILED: 503,
};

/** Returns the HTTP status for an error that occurs before the response has started. */
export function statusOf(error: unknown): number {
  const [code] = codesOf(error);
  if (code === undefined) return 500;
  return (statuses as Readonly<Record<string, number>>)[code] ?? 400;
}

interface FoundRoute {
  readonly route: ControlRoute;
  readonly rest: string;
}

/** The path prefix of all control calls. A catch-all `/*` route never matches paths under it. */
const INTERFACE = '/v1/';

export type RouteTable = ReturnType<typeof createRouteTable>;

/** @throws TypeError if two routes have the same method and path */
export function createRouteTable(routes: readonly ControlRoute[]) {
  const exact = new Map<string, ControlRoute>();
  const below: { readonly prefix: string; readonly route: ControlRoute }[] = [];
  for (const route of routes) {
    const key = `${route.method} ${route.path}`;
    if (exact.has(key)) throw new TypeError(`duplicate control route ${key}`);
    exact.set(key, route);
    if (route.path.endsWith('/*')) below.push({ prefix: route.path.slice(0, -1), route });
  }
  below.sort((a, b) => b.prefix.length - a.prefix.length);
  return {
    /** Returns undefined if no route matches the method and path. */
    find(method: string, pathname: string): FoundRoute | undefined {
      const named = exact.get(`${method} ${pathname}`);
      if (named) return { route: named, rest: '' };
      const found = below.find(
        ({ prefix, route }) =>
          route.method === method &&
          pathname.startsWith(prefix) &&
          (prefix.startsWith(INTERFACE) || !pathname.startsWith(INTERFACE)),
      );
      if (!found) return undefined;
      const rest = tryDecode(pathname.slice(found.prefix.length));
      return rest === undefined ? undefined : { route: found.route, rest };
    },
  };
}

/** Returns undefined if the text contains an invalid percent-encoding. */
function tryDecode(text: string): string | undefined {
  try {
    return decodeURIComponent(text);
  } catch {
    return undefined; // the caller rejects the request
  }
}
