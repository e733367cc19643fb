import type { IncomingMessage, RequestListener, Server, ServerResponse } from 'node:http';
import { Server as TcpServer, type AddressInfo, type Socket } from 'node:net';
import { createClientConnections, errorCode, isCodedError, messageOf, type Logger } from '@quarry/runtime';
import { createBaseImages } from './base-images.ts';
import { createServer } from './create-server.ts';
import { callerOf, route } from './exchange.ts';
import type { Exchange, GatewayDeps, Handler, Route } from './exchange.ts';
import { forward, forwardDeletion } from './forward.ts';
import { clientDisconnected, GatewayError } from './gateway-error.ts';
import { createThrottle } from './glance/throttle.ts';
import { createUpstream, type Upstream, type UpstreamOptions } from './glance/upstream.ts';
import { withDefaults, type GatewayTuning } from './options.ts';
import { sendError } from './ranges/write-body.ts';
import { forwardMetadata } from './read/prepared-disks.ts';
import { FileRequest } from './read/serve-file.ts';
import { createRecentMetadata } from './recent-metadata.ts';
import { createUploadHandler } from './upload/upload-handler.ts';
import { createUploadPermits, type UploadPermits } from './upload/upload-permits.ts';
import { watchDrain } from './watch-drain.ts';

export interface GatewayOptions extends Partial<GatewayTuning> {
  /** The upstream Glance API server. */
  readonly glance: Pick<UpstreamOptions, 'url' | 'caFile'>;
}

/** An address to bind, or the file descriptor of a socket that is already listening (systemd socket activation). */
export type ListenAt = { readonly host: string; readonly port: number } | { readonly fd: number };

export interface Gateway {
  /**
   * Starts listening. Can be called repeatedly to listen on several addresses.
   * @throws GatewayError GATEWAY_BAD_ADDRESS, GATEWAY_CLOSED
   */
  listen(at: ListenAt): Promise<{ readonly host: string; readonly port: number }>;
  /** Sets whether Nova might also have connections open to another process. See `UploadPermits.setShared`. */
  setShared(isShared: boolean): void;
  /** Waits up to `graceMs`, which can be infinite, for in-flight requests to finish, then aborts the rest. */
  close(options: CloseOptions): Promise<void>;
}

interface CloseOptions {
  readonly graceMs: number;
  /**
   * If true, another process accepts new connections, so this gateway stops listening before `close` returns. If false,
   * nothing else is listening for Nova, so the gateway keeps accepting requests until none are in flight.
   */
  readonly hasSuccessor?: boolean;
  /** Called regularly for as long as requests delay the shutdown. */
  readonly onWaiting?: ((requestCount: number) => void) | undefined;
}

/** How often the gateway checks for connections that it can close while handing over to a successor process. */
const HAND_OVER_POLL_MS = 100;

export function createGateway(deps: GatewayDeps, options: GatewayOptions): Gateway {
  const { clock, logger, observer } = deps;
  const tuning = withDefaults(options);
  const upstream = createUpstream(deps, { ...tuning, ...options.glance });
  const clients = createClientConnections(clock, {
    ...tuning,
    fileShare: 1 / 2,
    keptRequests: Math.floor(tuning.maxConnections / 16), // 64 by default, matching Nova's connection count
    onCrowded: (waiting) =>
      logger.warn(
        'the gateway has too many connections, which delays Nova. Run "ss -tnp" to find the client processes',
        { waiting },
      ),
  });
  const permits = createUploadPermits(clock);
  const handlers = createHandlers(deps, upstream, tuning, permits);
  const servers = new Set<Server>();
  const running = new Map<AbortController, Promise<void>>();
  const responses = new Set<ServerResponse>();
  let isClosing = false;
  /** Nova follows an image metadata request with its upload. Until this time, such an upload might still arrive. */
  let quietAtMs = -Infinity;

  const handle = async (request: IncomingMessage, response: ServerResponse): Promise<void> => {
    // `quarry doctor` detects a gateway with this request (RFC 9110, 7.6.2). It cannot use /healthcheck, which is
    // forwarded to Glance.
    if (request.method === 'OPTIONS' && request.headers['max-forwards'] === '0')
      return void response.writeHead(200, { 'Content-Type': 'text/plain', 'Content-Length': 0 }).end();
    const ending = new AbortController();
    const startedAtMs = clock.now();
    const method = request.method ?? '';
    const exchange: Exchange = {
      route: route(method, request.url ?? ''),
      request,
      response,
      caller: callerOf(request),
      client: clientOf(request.socket),
      signal: ending.signal,
      startedAtMs,
      accept: () => clients.accept(response, String(request.headers['x-auth-token'])),
    };
    const { kind } = exchange.route;
    response.on('error', () => {}); // the client disconnected; 'close' follows
    response.once('close', () => {
      if (response.headersSent) observer.answered(kind, response.statusCode, clock.now() - startedAtMs);
      if (!response.writableFinished) ending.abort(clientDisconnected());
    });
    const answered = answer(handlers[kind], exchange, logger).finally(() => {
      running.delete(ending);
      responses.delete(response);
      if (kind === 'show') quietAtMs = clock.now() + tuning.lingerMs;
    });
    running.set(ending, answered);
    responses.add(response);
    await answered;
  };

  const onRequest: RequestListener = (request, response) => {
    // Disable keep-alive during shutdown, or a busy Nova would keep reusing its connections to this process.
    if (isClosing && mayCloseAfter(request)) response.shouldKeepAlive = false;
    clients.answer(response, () => void handle(request, response), request.headers['x-auth-token']?.toString());
  };
  /**
   * Drains connections for the successor process. An upload is accepted only by the process that served the preceding
   * metadata request, so idle connections stay open while such an upload might still arrive.
   */
  const handOver = async (isGraceOver: () => boolean): Promise<void> => {
    while (!isGraceOver()) {
      if (clock.now() >= quietAtMs) {
        if (running.size === 0) return;
        for (const server of servers) server.closeIdleConnections();
      }
      await clock.sleep(HAND_OVER_POLL_MS);
    }
  };

  return {
    async listen(at) {
      if (isClosing) throw new GatewayError('GATEWAY_CLOSED', 'the gateway was closed');
      const server = createServer(tuning, onRequest);
      clients.guard(server);
      await listenOn(server, at);
      servers.add(server);
      const { address, port } = server.address() as AddressInfo;
      return { host: address, port };
    },
    setShared: (isShared) => permits.setShared(isShared || isClosing),
    async close({ graceMs, hasSuccessor = false, onWaiting }) {
      isClosing = true;
      let isGraceOver = false;
      const abortAll = (): void => {
        isGraceOver = true;
        for (const ending of running.keys()) ending.abort(new GatewayError('GATEWAY_CLOSED', 'the gateway was closed'));
      };
      const cancel = clock.after(graceMs, abortAll);
      if (graceMs <= 0) abortAll();
      using _watch = watchDrain(clock, responses, { stoppedReaderMs: tuning.stoppedReaderMs, onWaiting });
      if (hasSuccessor) permits.setShared(true);
      const mustListen = (): boolean => !hasSuccessor && running.size > 0 && !isGraceOver;
      while (mustListen()) await Promise.allSettled(running.values());
      const closed = Array.from(servers, stopListening);
      if (hasSuccessor) await handOver(() => isGraceOver);
      for (const server of servers) server.close();
      if (isGraceOver) abortAll(); // includes requests that arrived in the meantime
      await Promise.allSettled(running.values());
      cancel();
      clients.close();
      upstream.close();
      await Promise.all(closed);
    },
  };
}

/**
 * Whether the connection can be closed after this request. After a metadata request it must stay open, because an
 * upload that follows has to use the same connection. After an upload it must also stay open, because Nova retries an
 * upload whose connection closes early.
 */
function mayCloseAfter({ method = '', url = '' }: IncomingMessage): boolean {
  const { kind } = route(method, url);
  return kind !== 'show' && kind !== 'file-put';
}

function listenOn(server: Server, at: ListenAt): Promise<void> {
  return new Promise((resolve, reject) => {
    server.once('error', (cause) => {
      const where = 'fd' in at ? `file descriptor ${at.fd}` : `${at.host}:${at.port}`;
      const message = `the gateway cannot listen on ${where}: ${cause.message}`;
      reject(new GatewayError('GATEWAY_BAD_ADDRESS', message, { details: { ...at }, cause }));
    });
    server.listen({ ...at, backlog: 4096 }, resolve);
  });
}

/**
 * Stops accepting connections and resolves once the last connection has closed. Uses the TCP server's `close`, because
 * the HTTP server's `close` would also drop idle connections.
 */
function stopListening(server: Server): Promise<void> {
  return new Promise((resolve) => TcpServer.prototype.close.call(server, () => resolve()));
}

type Handlers = Record<Route['kind'], Handler>;

function createHandlers(
  deps: GatewayDeps,
  upstream: Upstream,
  tuning: GatewayTuning,
  permits: UploadPermits,
): Handlers {
  const glance = { clock: deps.clock, upstream, throttle: createThrottle(deps.clock, upstream), tuning };
  const parts = {
    ...deps,
    ...glance,
    baseImages: createBaseImages(glance),
    recentMetadata: createRecentMetadata(deps.clock),
    preparations: new Map(),
    endedWaits: new Map(),
    downloads: new Map(),
  };
  return {
    show(exchange) {
      const accept = (): void => {
        exchange.accept();
        permits.grant(exchange);
      };
      return forwardMetadata(parts, { ...exchange, accept });
    },
    'file-get': (exchange) => new FileRequest(parts, exchange).serve(),
    'file-put': createUploadHandler(parts, permits),
    delete: (exchange) => forwardDeletion(parts, exchange),
    other: (exchange) => forward(parts, exchange),
  };
}

/**
 * Runs a handler and turns its errors into error responses. If the response has already started, the connection is
 * aborted instead, so that a partial response never looks complete.
 */
async function answer(handler: Handler, exchange: Exchange, logger: Logger): Promise<void> {
  const { request, response, route: requested, signal } = exchange;
  const method = request.method ?? '';
  try {
    await handler(exchange);
  } catch (error) {
    const code = errorCode(error) ?? 'unknown';
    if (code !== 'GATEWAY_CLIENT_GONE') {
      // Log only the message: other properties of a third-party error could contain data sent by the client.
      const reason = messageOf(error);
      logger.warn('gateway request failed', {
        route: requested.kind,
        method,
        image: requested.image,
        code,
        reason,
      });
    }
    if (response.headersSent || signal.aborted) return void request.socket.destroy();
    const message = isCodedError(error) ? error.message : 'Internal Quarry error on this host. Check the Quarry log';
    sendError(response, failureStatus(method, error), message);
  }
}

function clientOf(socket: Socket): string {
  const { remoteAddress = 'unknown', remotePort = 0 } = socket;
  return remoteAddress.includes(':') ? `[${remoteAddress}]:${remotePort}` : `${remoteAddress}:${remotePort}`;
}

/** Idempotent methods (RFC 9110, 9.2.2). PUT is excluded because Nova does not rewind its file before a retry. */
const RETRYABLE_METHODS = new Set(['GET', 'HEAD', 'OPTIONS', 'DELETE']);

/**
 * Chooses the status to return when Glance did not respond. Nova retries a request only after a 503, so an upload gets
 * a 502: Nova has already read its file to the end, and a retry would upload an empty image.
 */
function failureStatus(method: string, error: unknown): number {
  if (RETRYABLE_METHODS.has(method)) return 503;
  // A non-idempotent request is safe to retry only if the connection to Glance was never established.
  return method !== 'PUT' && isCodedError(error) && error.canRetry ? 503 : 502;
}
