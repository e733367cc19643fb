/** Helpers for opening and closing HTTP server sockets. */
import { statSync } from 'node:fs';
import { unlink } from 'node:fs/promises';
import type { IncomingMessage, Server } from 'node:http';
import type * as NodeHttp from 'node:http';
import { connect } from 'node:net';
import { dirname } from 'node:path';
import process from 'node:process';
import { errorCode, type ClientConnections } from '@quarry/runtime';
import { parseHostAndPort } from '../config/value-kind.ts';
import { ControlError } from './control-error.ts';

/**
 * Loads `node:http` without `import`. An import reads every export, and reading `WebSocket` loads Node.js's bundled
 * undici and http2, which adds 3 MB to an idle node's memory.
 */
export const http: typeof NodeHttp = process.getBuiltinModule('node:http');

/** sockaddr_un.sun_path is 108 bytes long, including the terminating NUL. */
const MAX_SOCKET_PATH_BYTES = 107;
const SET_GROUP_ID = 0o2000;

/** @throws ControlError CONTROL_BAD_SOCKET */
export function listenAddress(text: string, setting: string): { readonly host: string; readonly port: number } {
  const address = parseHostAndPort(text);
  if (address) return address;
  throw new ControlError('CONTROL_BAD_SOCKET', `${setting} must be host:port, not ${JSON.stringify(text)}`);
}

/** @throws ControlError CONTROL_BAD_SOCKET if the path is too long for a Unix socket */
export function checkSocketPath(path: string): void {
  if (Buffer.byteLength(path) > MAX_SOCKET_PATH_BYTES) {
    throw new ControlError(
      'CONTROL_BAD_SOCKET',
      `the control socket path is longer than ${MAX_SOCKET_PATH_BYTES} bytes: ${path}. Choose a shorter path with --data or --socket`,
    );
  }
}

export async function removeStaleSocket(path: string): Promise<void> {
  checkSocketPath(path);
  if (await isListening(path))
    throw new ControlError(
      'CONTROL_BAD_SOCKET',
      `another daemon is using ${path}. Stop it, or choose another path with --socket`,
    );
  await unlinkSocket(path);
}

/**
 * Call this before listening on a Unix socket and before closing its server, which both change the directory on the main
 * thread. Even if the file is missing, this waits for a frozen file system, but without blocking Nova's transfers.
 */
export async function unlinkSocket(path: string): Promise<void> {
  await unlink(path).catch((error: unknown) => errorCode(error) === 'ENOENT' || Promise.reject(error));
}

function isListening(path: string): Promise<boolean> {
  return new Promise((resolve) => {
    const probe = connect(path, () => {
      probe.destroy();
      resolve(true);
    });
    probe.on('error', () => resolve(false));
  });
}

/**
 * Starts listening. A Unix socket is created with owner-only permissions, because other users could connect before a
 * later chmod.
 */
export function listenOn(server: Server, ...where: [string] | [number, string]): Promise<void> {
  return listenWithMask(server, where, 0o077);
}

/** Like `listenOn`, except that if the directory has the set-group-ID bit, its group can also connect. */
export function listenForGroup(server: Server, path: string): Promise<void> {
  const directory = statSync(dirname(path), { throwIfNoEntry: false }); // `listen` reports a missing directory
  const admitsGroup = directory !== undefined && (directory.mode & SET_GROUP_ID) !== 0;
  return listenWithMask(server, [path], admitsGroup ? 0o007 : 0o077);
}

function listenWithMask(server: Server, where: [string] | [number, string], mask: number): Promise<void> {
  return new Promise((resolve, reject) => {
    server.once('error', (cause: Error) =>
      reject(
        new ControlError('CONTROL_BAD_SOCKET', `cannot listen on ${where.join(' of ')}: ${cause.message}`, {
          cause,
          details: { where },
        }),
      ),
    );
    const umask = process.umask(mask); // listen() creates the socket file synchronously
    try {
      server.listen(...(where as [number, string]), resolve);
    } finally {
      process.umask(umask);
    }
  });
}

export function closeServer(server: Server, clients?: ClientConnections): Promise<void> {
  return new Promise((resolve) => {
    server.close(() => resolve());
    server.closeAllConnections();
    clients?.close();
  });
}

/** Host header values that refer to this daemon. The CLI sends `quarry`. */
const OWN_HOST = /^(quarry|localhost|127[.]0[.]0[.]1|\[::1\])?(:\d+)?$/i;

/**
 * Rejects a request that may have been sent by a page on another site. When the port is forwarded with `ssh -L`, any
 * site open in the operator's browser can reach it, even under the site's own host name (DNS rebinding).
 *
 * Browsers normally identify the requesting site in the Sec-Fetch-Site and Origin headers. They omit both for a simple
 * GET over plain HTTP, so the Host header must also be one of the daemon's own names. `mayLink` allows other sites to
 * link to this URL.
 * @throws ControlError CONTROL_FORBIDDEN
 */
export function refuseCrossSiteRequest(
  { headers }: IncomingMessage,
  { mayLink = false }: { mayLink?: boolean } = {},
): void {
  const { origin, host = '', 'sec-fetch-site': site = 'none' } = headers;
  const isOwnSite =
    ['same-origin', 'none'].includes(site) && (origin === undefined || URL.parse(origin)?.host === host);
  if (OWN_HOST.test(host) && (isOwnSite || mayLink)) return;
  throw new ControlError(
    'CONTROL_FORBIDDEN',
    'refused a possible cross-site request from a web page. Programs must use the host name localhost',
  );
}
