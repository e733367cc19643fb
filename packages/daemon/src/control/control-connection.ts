import { once } from 'node:events';
import { connect } from 'node:net';
import type { Socket } from 'node:net';
import { userInfo } from 'node:os';
import process from 'node:process';
import type * as NodeTls from 'node:tls';
import { errorCode, messageOf, trustHostAuthorities } from '@quarry/runtime';
import { controlSockets } from '../common/spare-path.ts';
import { ControlError } from './control-error.ts';

/** A daemon on another machine, and how it is known. */
export interface RemoteDaemon {
  /** https://host:port */
  readonly url: string;
  readonly token: string;
  /** Certificate authorities (PEM) that verify the daemon. Default: the authorities of the system. */
  readonly ca?: string | undefined;
  /** SHA-256 of the daemon's certificate in hex, with or without colons: then no authority is asked. */
  readonly fingerprint?: string | undefined;
}

/** How to reach a daemon. */
export interface ControlConnection {
  /** For messages. */
  readonly name: string;
  readonly headers: Readonly<Record<string, string>>;
  /** Connects and authenticates the daemon, before anything is sent. Rejects with ControlError. */
  connect(signal: AbortSignal | undefined): Promise<Socket>;
}

export function localConnection(socketPath: string): ControlConnection {
  return {
    name: socketPath,
    // as UTF-8: Node refuses headers with characters beyond Latin-1
    headers: { 'x-quarry-user': Buffer.from(userName()).toString('latin1') },
    async connect(signal) {
      const errors: unknown[] = [];
      for (const path of controlSockets(socketPath)) {
        try {
          return await opened(connect(path), 'connect', signal, (cause) => unreachable(socketPath, cause));
        } catch (error) {
          errors.push(error);
        }
      }
      throw errors[0];
    },
  };
}

/** @throws ControlError CONTROL_BAD_REQUEST if the URL or the fingerprint is invalid */
export function remoteConnection({ url, token, ca, fingerprint }: RemoteDaemon): ControlConnection {
  const { protocol, hostname, port, host, pathname } = URL.parse(url) ?? { protocol: '', pathname: '' };
  if (protocol !== 'https:' || hostname === undefined || pathname !== '/')
    throw new ControlError('CONTROL_BAD_REQUEST', `${JSON.stringify(url)} must have the form https://host:port`);
  const expected = fingerprint === undefined ? undefined : normalFingerprint(fingerprint);
  const bare = hostname.replace(/^\[|\]$/g, '');
  return {
    name: `https://${host}`,
    headers: { authorization: `Bearer ${token}` },
    async connect(signal) {
      // loaded on demand: see sockets.ts
      const tls: typeof NodeTls = process.getBuiltinModule('node:tls');
      if (ca === undefined && expected === undefined) trustHostAuthorities();
      const socket = tls.connect({
        host: bare,
        port: Number(port || 443),
        minVersion: 'TLSv1.3',
        ...(/[a-z]/i.test(bare) && !bare.includes(':') ? { servername: bare } : {}),
        ...(ca === undefined ? {} : { ca }),
        // the fingerprint is checked below, before anything is sent
        rejectUnauthorized: expected === undefined || ca !== undefined,
      });
      await opened(socket, 'secureConnect', signal, (cause) => untrusted(`https://${host}`, cause));
      const actual = normalFingerprint(socket.getPeerX509Certificate()?.fingerprint256 ?? '');
      if (expected === undefined || expected === actual) return socket;
      socket.destroy();
      throw new ControlError(
        'CONTROL_CERTIFICATE_MISMATCH',
        `the certificate of https://${host} has the fingerprint ${actual}, not the given one. The daemon has a new certificate, or another host answers. The token was not sent`,
        { details: { url, expected, actual } },
      );
    },
  };
}

function normalFingerprint(text: string): string {
  const hex = text
    .replace(/^sha256[:=]/i, '')
    .replaceAll(':', '')
    .toLowerCase();
  if (/^[0-9a-f]{64}$/.test(hex)) return hex;
  throw new ControlError(
    'CONTROL_BAD_REQUEST',
    `${JSON.stringify(text)} is not a fingerprint. Use the 64 hexadecimal digits that "quarry token certificate" prints`,
  );
}

/** Waits until the socket is connected. Destroys it if that fails or the signal aborts. */
async function opened<S extends Socket>(
  socket: S,
  event: 'connect' | 'secureConnect',
  signal: AbortSignal | undefined,
  explained: (cause: unknown) => ControlError,
): Promise<S> {
  try {
    await once(socket, event, { signal });
    return socket;
  } catch (cause) {
    socket.destroy();
    signal?.throwIfAborted();
    throw explained(cause);
  }
}

function untrusted(name: string, cause: unknown): ControlError {
  const code = errorCode(cause) ?? '';
  const message = messageOf(cause);
  if (/CERT|SELF_SIGNED|UNABLE_TO|ALTNAME|DEPTH_ZERO|HOSTNAME/.test(code))
    return new ControlError(
      'CONTROL_CERTIFICATE_MISMATCH',
      `this host does not trust the certificate of ${name} (${message}). The token was not sent. Use --ca-file or --fingerprint`,
      { cause, details: { url: name } },
    );
  return new ControlError('CONTROL_LOST', `cannot reach a daemon at ${name}: ${message}`, {
    cause,
    details: { url: name },
    canRetry: true,
  });
}

function unreachable(socketPath: string, cause: unknown): ControlError {
  const code = errorCode(cause);
  const details = { socketPath };
  if (code === 'EACCES' || code === 'EPERM') {
    return new ControlError(
      'CONTROL_FORBIDDEN',
      `${socketPath} belongs to another user. Run the command as root, or as the user of the daemon`,
      { cause, details },
    );
  }
  if (code === 'ENOENT' || code === 'ECONNREFUSED') {
    return new ControlError(
      'CONTROL_NO_DAEMON',
      `no daemon runs here (nothing listens on ${socketPath}). Start it with "systemctl start quarry-node", or name its data directory with --data`,
      { cause, details },
    );
  }
  return new ControlError('CONTROL_LOST', `the connection to the daemon at ${socketPath} failed: ${messageOf(cause)}`, {
    cause,
    details,
    canRetry: true,
  });
}

/** The name or id of this user, for the audit log. The daemon cannot verify it. */
function userName(): string {
  try {
    return userInfo().username;
  } catch {
    return String(process.getuid?.() ?? '');
  }
}
