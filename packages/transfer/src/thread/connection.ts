import type { OnReadOpts } from 'node:net';
import type { Duplex } from 'node:stream';
import { connect, createSecureContext } from 'node:tls';
import type { ConnectionOptions, SecureContext } from 'node:tls';
import { callbackify } from 'node:util';
import type { MessagePort } from 'node:worker_threads';
import { resolveName } from '@quarry/runtime';
import type { Endpoint } from '../data-addresses.ts';
import { portStream } from '../port-stream.ts';
import { KEEP_ALIVE_MS } from './data-port.ts';
import { tlsOptions } from './pair-keys.ts';

/** An outbound connection. It has one user at a time, which sets the callbacks. */
export interface Connection {
  readonly stream: Duplex;
  /** The bytes are valid only during the call. */
  onBytes: (bytes: Buffer, length: number) => void;
  onClose: () => void;
  receivedBytes: number;
}

/** All sockets read into this buffer. It matches the maximum TLS record size, so reads usually fill it. */
const readBuffer = Buffer.allocUnsafeSlow(16 * 1024);
let secureContext: SecureContext | undefined;

/** Opens a data connection. Calls `onReady` once the server has proved that it knows the pre-shared key. */
export function connectTls(
  endpoint: Endpoint,
  key: { readonly identity: string; readonly psk: Buffer },
  onReady: () => void,
): Connection {
  // Node.js passes `onread` through to the socket, although its type definitions do not declare it.
  const options: ConnectionOptions & { readonly onread: OnReadOpts; readonly autoSelectFamily: true } = {
    ...endpoint,
    lookup(name, _options, done) {
      const closed = new AbortController();
      queueMicrotask(() => socket.once('close', () => closed.abort()));
      callbackify(() => resolveName(name, closed))(done);
    },
    autoSelectFamily: true,
    secureContext: (secureContext ??= createSecureContext({ ...tlsOptions, ca: [] })),
    pskCallback: () => key,
    rejectUnauthorized: true,
    onread: {
      buffer: readBuffer,
      callback(length) {
        connection.onBytes(readBuffer, length);
        return true;
      },
    },
  };
  const socket = connect(options).setNoDelay(true).setKeepAlive(true, KEEP_ALIVE_MS);
  const connection = connectionOf(socket.resume());
  // A server without the key can still complete a certificate-based handshake. Only a PSK handshake reports a reused
  // session.
  socket.once('secureConnect', () => (socket.isSessionReused() ? onReady() : socket.destroy()));
  return connection;
}

/** Wraps a libp2p stream that the main thread forwards through a port. */
export function connectPort(port: MessagePort): Connection {
  const connection = connectionOf(portStream(port));
  connection.stream.on('data', (bytes: Buffer) => connection.onBytes(bytes, bytes.length));
  return connection;
}

function connectionOf(stream: Duplex): Connection {
  const connection: Connection = { stream, onBytes: () => void stream.destroy(), onClose: () => {}, receivedBytes: 0 };
  stream.on('error', () => {}).once('close', () => connection.onClose()); // errors are handled through 'close'
  return connection;
}
