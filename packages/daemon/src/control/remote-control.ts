import { readFile, stat } from 'node:fs/promises';
import type * as NodeHttps from 'node:https';
import process from 'node:process';
import { errorCode } from '@quarry/runtime';
import type { Clock, Lifecycle, Logger } from '@quarry/runtime';
import { messageOf } from '../daemon-error.ts';
import { answerControl } from './answer-control.ts';
import type { AuditLog } from './audit-log.ts';
import { ControlError } from './control-error.ts';
import { closeServer, listenAddress, listenOn } from './control-server.ts';
import { createHttpsAccess } from './https-door.ts';
import type { RouteTable } from './route-table.ts';
import type { TokenBook } from './token-book.ts';

interface RemoteControlOptions {
  /** host:port */
  readonly listen: string;
  /** PEM. */
  readonly certFile: string;
  readonly keyFile: string;
}

/** A slow or silent client costs a connection, for this long at most. */
const HANDSHAKE_MS = 10_000;
const HEADERS_MS = 10_000;
const REQUEST_MS = 30_000;
const KEEP_ALIVE_MS = 10_000;
const MAX_HEADER_BYTES = 16 << 10;
const MAX_CONNECTIONS = 256;

/** Serves the routes over HTTPS, TLS 1.3 only, to who has a token. Resolves to the address listened on. Rejects with ControlError. */
export async function serveRemoteControl(
  deps: {
    readonly routes: RouteTable;
    readonly tokens: TokenBook;
    readonly audit: Pick<AuditLog, 'refused'>;
    readonly clock: Clock;
    readonly logger: Logger;
  },
  options: RemoteControlOptions,
  lifecycle: Lifecycle,
): Promise<string> {
  const { host, port } = listenAddress(options.listen, 'control.listen');
  const access = createHttpsAccess(deps);
  const answering = { routes: deps.routes, access, closing: lifecycle.signal };
  // not imported: see node-http.ts
  const https: typeof NodeHttps = process.getBuiltinModule('node:https');
  const server = createServer(https, {
    cert: await readPem(options.certFile, 'control.certFile', 0),
    key: await readPem(options.keyFile, 'control.keyFile', 0o077),
  });
  server.maxConnections = MAX_CONNECTIONS;
  server.on('request', (request, response) => void answerControl(answering, request, response));
  await listenOn(server, port, host);
  lifecycle.onClose('the remote control interface', () => closeServer(server));
  const address = server.address();
  return typeof address === 'object' && address ? `${bracketed(host)}:${address.port}` : options.listen;
}

function createServer(
  https: typeof NodeHttps,
  pair: { readonly cert: string; readonly key: string },
): NodeHttps.Server {
  try {
    return https.createServer({
      ...pair,
      minVersion: 'TLSv1.3',
      handshakeTimeout: HANDSHAKE_MS,
      headersTimeout: HEADERS_MS,
      requestTimeout: REQUEST_MS,
      keepAliveTimeout: KEEP_ALIVE_MS,
      maxHeaderSize: MAX_HEADER_BYTES,
    });
  } catch (cause) {
    throw new ControlError(
      'CONTROL_FILE_UNUSABLE',
      `control.certFile and control.keyFile must be a certificate and its key in PEM format (${messageOf(cause)}). "quarry token certificate" creates both`,
      { cause },
    );
  }
}

async function readPem(path: string, setting: string, forbiddenMode: number): Promise<string> {
  try {
    const { mode } = await stat(path);
    if ((mode & forbiddenMode) !== 0)
      throw new ControlError(
        'CONTROL_FILE_UNUSABLE',
        `${setting}: other users may read ${path}. Run "chmod 600 ${path}"`,
        {
          details: { path, mode: mode & 0o777 },
        },
      );
    return await readFile(path, 'utf8');
  } catch (cause) {
    if (cause instanceof ControlError) throw cause;
    throw new ControlError(
      'CONTROL_FILE_UNUSABLE',
      `${setting}: cannot read ${path} (${errorCode(cause) ?? String(cause)}). "quarry token certificate" creates certificate and key`,
      { cause, details: { path } },
    );
  }
}

function bracketed(host: string): string {
  return host.includes(':') ? `[${host}]` : host;
}
