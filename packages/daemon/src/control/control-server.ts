import { chmod, rm } from 'node:fs/promises';
import type { IncomingMessage, Server } from 'node:http';
import { connect } from 'node:net';
import process from 'node:process';
import type { Lifecycle } from '@quarry/runtime';
import { parseHostAndPort } from '../config/value-kind.ts';
import { answerControl } from './answer-control.ts';
import type { AccessControl } from './answer-control.ts';
import { showMetrics } from './control-api.ts';
import type { ControlAnswer, ControlRoute } from './control-call.ts';
import { ControlError } from './control-error.ts';
import { http } from './node-http.ts';
import type { RouteTable } from './route-table.ts';

/** sockaddr_un.sun_path has 108 bytes, including the final zero. */
const MAX_SOCKET_PATH_BYTES = 107;
/** Maximum length of a claimed user name. */
const MAX_USER_LENGTH = 64;

/**
 * Only the owner or root can open the socket. Requests of browsers are checked, because they can arrive through a
 * forwarded port.
 */
const socketAccess: AccessControl = {
  isRemote: false,
  headers: {},
  admit(request) {
    if (isForeignPage(request))
      throw new ControlError(
        'CONTROL_FORBIDDEN',
        'refused a request that may come from a web page of another site. Programs must use the host name localhost',
      );
    return { via: 'socket', ownerUid: process.getuid?.() ?? -1, claimedUser: claimedUser(request) };
  },
};

/** Host names that mean this daemon. The command line uses `quarry`. */
const OWN_HOST = /^(quarry|localhost|127[.]0[.]0[.]1|\[::1\])?(:\d+)?$/i;

/**
 * Returns whether a page of another site may have sent the request. With `ssh -L` any site can reach this port, also
 * under its own name (DNS rebinding).
 * Browsers name the site in headers (Fetch Metadata, W3C; RFC 6454), but not if a page only reads over plain HTTP. So
 * the host name must be one of ours.
 */
function isForeignPage({ headers: { origin, host = '', 'sec-fetch-site': site } }: IncomingMessage): boolean {
  if (!OWN_HOST.test(host)) return true;
  if (site !== undefined && site !== 'same-origin' && site !== 'none') return true;
  return origin !== undefined && URL.parse(origin)?.host !== host;
}

function claimedUser({ headers }: IncomingMessage): string | undefined {
  const claimed = headers['x-quarry-user'];
  return typeof claimed === 'string' ? Buffer.from(claimed, 'latin1').toString().slice(0, MAX_USER_LENGTH) : undefined;
}

/**
 * Serves the routes on a unix socket with mode 0600. Replaces the socket of a daemon that was killed. Rejects with
 * ControlError.
 */
export async function serveControl(routes: RouteTable, socketPath: string, lifecycle: Lifecycle): Promise<void> {
  await claimSocket(socketPath);
  const deps = { routes, access: socketAccess, closing: lifecycle.signal };
  const server = http.createServer((request, response) => void answerControl(deps, request, response));
  await listenOn(server, socketPath);
  await chmod(socketPath, 0o600);
  lifecycle.onClose('the control socket', () => closeServer(server));
}

const HEALTH_PATH = '/healthz';

export type HealthCheck = () => Extract<ControlAnswer, { kind: 'bytes' }>;

/** The health check on the control interface. It needs no token, so that a load balancer can call it. */
export function healthRoute(checkHealth: HealthCheck): ControlRoute {
  return { method: 'GET', path: HEALTH_PATH, role: 'public', handle: checkHealth };
}

/** Serves /metrics and /healthz over TCP, without a token. */
export async function serveMetrics(
  { metrics, checkHealth }: { readonly metrics: { text(): Promise<string> }; readonly checkHealth: HealthCheck },
  hostAndPort: string,
  lifecycle: Lifecycle,
): Promise<void> {
  const { host, port } = listenAddress(hostAndPort, 'control.metricsListen');
  const server = http.createServer((request, response) => {
    if (request.url === showMetrics.path && request.method === 'GET')
      return void metrics.text().then(
        (text) => response.writeHead(200, { 'content-type': 'text/plain; version=0.0.4' }).end(text),
        () => response.writeHead(500).end(),
      );
    if (request.url === HEALTH_PATH && (request.method === 'GET' || request.method === 'HEAD')) {
      const { status, headers, body } = checkHealth();
      return void response.writeHead(status ?? 200, headers).end(body);
    }
    response.writeHead(404, { 'content-type': 'text/plain' }).end('only /metrics and /healthz are here\n');
  });
  await listenOn(server, port, host);
  lifecycle.onClose('the metrics server', () => closeServer(server));
}

/** @throws ControlError CONTROL_BAD_SOCKET */
export function listenAddress(text: string, setting: string): { readonly host: string; readonly port: number } {
  const address = parseHostAndPort(text);
  if (address) return address;
  throw new ControlError('CONTROL_BAD_SOCKET', `${setting} must be host:port, not ${JSON.stringify(text)}`);
}

export async function claimSocket(path: string): Promise<void> {
  if (Buffer.byteLength(path) > MAX_SOCKET_PATH_BYTES) {
    throw new ControlError(
      'CONTROL_BAD_SOCKET',
      `the path of the control socket is longer than ${MAX_SOCKET_PATH_BYTES} bytes: ${path}. Set control.socket to a shorter one`,
    );
  }
  if (await isAnswered(path))
    throw new ControlError(
      'CONTROL_BAD_SOCKET',
      `another daemon uses ${path}. Stop it, or set control.socket to another path`,
    );
  await rm(path, { force: true });
}

function isAnswered(path: string): Promise<boolean> {
  return new Promise((resolve) => {
    const probe = connect(path, () => {
      probe.destroy();
      resolve(true);
    });
    probe.on('error', () => resolve(false));
  });
}

/** Creates a unix socket with access for its owner only, because clients can connect before its mode is set. */
export function listenOn(server: Server, ...where: [string] | [number, string]): Promise<void> {
  return new Promise((resolve, reject) => {
    server.once('error', (cause: Error) =>
      reject(
        new ControlError('CONTROL_BAD_SOCKET', `cannot listen on ${where.join(' of ')}: ${cause.message}`, {
          cause,
          details: { where },
        }),
      ),
    );
    const umask = process.umask(0o077); // a socket's file is made within listen()
    try {
      server.listen(...(where as [number, string]), resolve);
    } finally {
      process.umask(umask);
    }
  });
}

export function closeServer(server: Server): Promise<void> {
  return new Promise((resolve) => {
    server.close(() => resolve());
    server.closeAllConnections();
  });
}
