import { chmod, unlink } from 'node:fs/promises';
import type { IncomingMessage, ServerResponse } from 'node:http';
import process from 'node:process';
import {
  codesOf,
  createClientConnections,
  isDiskFault,
  isTimeout,
  messageOf,
  systemClock,
  unlessAborted,
  within,
} from '@quarry/runtime';
import type { Clock, Lifecycle, Logger, Random, AbortOptions } from '@quarry/runtime';
import { controlSockets, makeFallbackDirectory } from '../common/fallback-path.ts';
import type { Config } from '../config/config.ts';
import { handleControlRequest, createRouteTable } from './handle-control-request.ts';
import type { AccessControl, RouteTable } from './handle-control-request.ts';
import { audited, auditRoutes } from './audit-log.ts';
import type { AuditLog } from './audit-log.ts';
import type { ConsoleUser } from './console-sessions.ts';
import { openConsole, showMetrics } from './control-api.ts';
import { routeOf, textOf } from './control-call.ts';
import type { ControlResponse, ControlRoute } from './control-call.ts';
import { ControlError } from './control-error.ts';
import { createLoopbackConsole } from './loopback-console.ts';
import {
  removeStaleSocket,
  closeServer,
  http,
  listenAddress,
  listenOn,
  refuseCrossSiteRequest,
  unlinkSocket,
} from './sockets.ts';

interface ControlDeps {
  readonly routes: readonly ControlRoute[];
  readonly audit: AuditLog;
  readonly clock: Clock;
  readonly random: Random;
  readonly logger: Logger;
  /** Returns a signal that is aborted while the cache is unusable. */
  readonly cacheLoss?: (() => AbortSignal) | undefined;
}

const DISK_PROBE_TIMEOUT_MS = 1000;

/** Serves the control routes on the Unix socket, and to the web console once an operator opens it. */
export async function openControl(config: Config, deps: ControlDeps, lifecycle: Lifecycle): Promise<void> {
  const { socket } = config.control;
  const { audit } = deps;
  const recorded = [...auditRoutes(audit), ...deps.routes].map((route) => audited(route, audit));
  const loopback = createLoopbackConsole({ ...deps, routes: recorded }, lifecycle);
  const consoleRoute = routeOf(openConsole, ({ args }) =>
    loopback.open({ name: textOf(args, 'name'), role: roleOf(args) }),
  );
  const routes = createRouteTable([audited(consoleRoute, audit), ...recorded]);
  try {
    // The socket is created on the main thread, so a hung disk would freeze the daemon. If the cache disk is already
    // failing, first probe it with an asynchronous call.
    const tryDisk = (options: AbortOptions) =>
      unlessAborted(
        // The file does not exist. Any result, even an error, shows that the disk responds.
        unlink(`${socket}.probe`).catch(() => {}),
        options,
      );
    if (deps.cacheLoss?.().aborted) await within(deps.clock, DISK_PROBE_TIMEOUT_MS, undefined, tryDisk);
    await serveControl(routes, socket, lifecycle);
  } catch (error) {
    if (!isDiskFault(error) && !isTimeout(error)) throw error;
    const [, spare] = controlSockets(socket);
    await makeFallbackDirectory()
      .then(() => serveControl(routes, spare, lifecycle))
      .catch((failure: unknown) => {
        // This user may not have write access to /run. Rethrow the disk error, so that the gateway waits for the disk.
        throw codesOf(failure).includes('EACCES') ? error : failure;
      });
    deps.logger.warn('cannot create the control socket; commands will use the fallback socket', { spare, error });
  }
}

function roleOf({ role }: { readonly role?: unknown }): ConsoleUser['role'] {
  if (role === 'read' || role === 'control') return role;
  throw new ControlError('CONTROL_BAD_REQUEST', '"role" must be "read" or "control"');
}

/** Maximum length of the unverified user name that a client sends. */
const MAX_USER_LENGTH = 64;

/**
 * Only the owner or root can open the socket, so no token is needed. Browser requests are still checked, because they
 * can arrive through a forwarded port.
 */
const socketAccess: AccessControl = {
  headers: {},
  admit(request) {
    refuseCrossSiteRequest(request);
    return { via: 'socket', ownerUid: process.getuid?.() ?? -1, claimedUser: claimedUser(request) };
  },
};

function claimedUser({ headers }: IncomingMessage): string | undefined {
  const claimed = headers['x-quarry-user'];
  return typeof claimed === 'string' ? Buffer.from(claimed, 'latin1').toString().slice(0, MAX_USER_LENGTH) : undefined;
}

/**
 * Serves the routes on a Unix socket with mode 0600, replacing any stale socket left by a killed daemon. Rejects with a
 * ControlError.
 */
export async function serveControl(routes: RouteTable, socketPath: string, lifecycle: Lifecycle): Promise<void> {
  await removeStaleSocket(socketPath);
  const deps = { routes, access: socketAccess, closing: lifecycle.signal };
  const server = http.createServer((request, response) => void handleControlRequest(deps, request, response));
  await listenOn(server, socketPath);
  lifecycle.onClose('the control socket', async () => {
    await unlinkSocket(socketPath).catch(() => {}); // the next daemon removes a stale socket
    await closeServer(server);
  });
  await chmod(socketPath, 0o600);
}

const HEALTH_PATH = '/healthz';

export type HealthCheck = () => Extract<ControlResponse, { kind: 'bytes' }>;

/** Serves /metrics and /healthz over TCP, without authentication. */
export async function serveMetrics(
  { metrics, checkHealth }: { readonly metrics: { text(): Promise<string> }; readonly checkHealth: HealthCheck },
  hostAndPort: string,
  lifecycle: Lifecycle,
): Promise<void> {
  const { host, port } = listenAddress(hostAndPort, 'control.metricsListen');
  const answer = (request: IncomingMessage, response: ServerResponse): void => {
    if (request.url === showMetrics.path && request.method === 'GET')
      return void metrics.text().then(
        (text) => response.writeHead(200, { 'content-type': 'text/plain; version=0.0.4' }).end(text),
        (error: unknown) => response.writeHead(500, { 'content-type': 'text/plain' }).end(`${messageOf(error)}\n`),
      );
    if (request.url === HEALTH_PATH && (request.method === 'GET' || request.method === 'HEAD')) {
      const { status, headers, body } = checkHealth();
      return void response.writeHead(status ?? 200, headers).end(body);
    }
    response.writeHead(404, { 'content-type': 'text/plain' }).end('only /metrics and /healthz are available\n');
  };
  const clients = createClientConnections(systemClock, { maxConnections: 256, fileShare: 1 / 8, requestMs: 250 });
  const server = http.createServer((request, response) => clients.answer(response, () => answer(request, response)));
  clients.guard(server);
  await listenOn(server, port, host);
  lifecycle.onClose('the metrics server', () => closeServer(server, clients));
}
