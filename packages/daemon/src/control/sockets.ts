/** Opens and closes the sockets of HTTP servers. */
import { statSync } from 'node:fs';
import { rm } from 'node:fs/promises';
import type { IncomingMessage, Server } from 'node:http';
import type * as NodeHttp from 'node:http';
import { connect } from 'node:net';
import { dirname } from 'node:path';
import process from 'node:process';
import type { ClientConnections } from '@quarry/runtime';
import { parseHostAndPort } from '../config/value-kind.ts';
import { ControlError } from './control-error.ts';

/**
 * `node:http` without an `import`. An import reads every exported name, and reading `WebSocket` loads Node's own undici
 * and http2: 3 MB of an idle node.
 */
export const http: typeof NodeHttp = process.getBuiltinModule('node:http');

/** sockaddr_un.sun_path has 108 bytes, including the final zero. */
const MAX_SOCKET_PATH_BYTES = 107;
const SET_GROUP_ID = 0o2000;

/** @throws ControlError CONTROL_BAD_SOCKET */
export function listenAddress(text: string, setting: string): { readonly host: string; readonly port: number } {
  const address = parseHostAndPort(text);
  if (address) return address;
  throw new ControlError('CONTROL_BAD_SOCKET', `${setting} must be host:port, not ${JSON.stringify(text)}`);
}

export async function removeStaleSocket(path: string): Promise<void> {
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
  return listenWithMask(server, where, 0o077);
}

/** Like `listenOn`. But in a directory with the set-group-ID bit, the group of that directory can connect too. */
export function listenForGroup(server: Server, path: string): Promise<void> {
  const directory = statSync(dirname(path), { throwIfNoEntry: false }); // `listen` reports a missing one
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
    const umask = process.umask(mask); // a socket's file is made within listen()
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

/** Host names that mean this daemon. The command line uses `quarry`. */
const OWN_HOST = /^(quarry|localhost|127[.]0[.]0[.]1|\[::1\])?(:\d+)?$/i;

/**
 * Refuses a request that a page of another site may have sent. With `ssh -L` any site can reach this port, also under
 * its own name (DNS rebinding).
 * Browsers name the site in headers (Fetch Metadata, W3C; RFC 6454), but not if a page only reads over plain HTTP. So
 * the host name must be one of ours. `mayLink`: another site may have a link to this address.
 * @throws ControlError CONTROL_FORBIDDEN
 */
export function refuseForeignPage({ headers }: IncomingMessage, { mayLink = false }: { mayLink?: boolean } = {}): void {
  const { origin, host = '', 'sec-fetch-site': site = 'none' } = headers;
  const isOwnSite =
    ['same-origin', 'none'].includes(site) && (origin === undefined || URL.parse(origin)?.host === host);
  if (OWN_HOST.test(host) && (isOwnSite || mayLink)) return;
  throw new ControlError(
    'CONTROL_FORBIDDEN',
    'refused a request that may come from a web page of another site. Programs must use the host name localhost',
  );
}
