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

/** An outgoing connection. It has one user at a time, which sets the callbacks. */
export interface Connection {
  readonly stream: Duplex;
  /** The bytes are valid only during the call. */
  onBytes: (bytes: Uint8Array, length: number) => void;
  onClose: () => void;
  receivedBytes: number;
}

/** All sockets read into this buffer. It has the size of the largest TLS record, so it is usually filled. */
const readBuffer = Buffer.allocUnsafeSlow(16 * 1024);
let secureContext: SecureContext | undefined;

/** Opens a data connection. Calls `onReady` when the server has proven that it knows the key of the pair. */
export function connectTls(
  endpoint: Endpoint,
  key: { readonly identity: string; readonly psk: Buffer },
  onReady: () => void,
): Connection {
  // Node passes `onread` to the socket, although its types do not declare that.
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
  // A server without the key can still finish a handshake with a certificate. Then the session is a new one.
  socket.once('secureConnect', () => (socket.isSessionReused() ? onReady() : socket.destroy()));
  return connection;
}

/** A libp2p stream, which the main thread pumps. */
export function connectPort(port: MessagePort): Connection {
  const connection = connectionOf(portStream(port));
  connection.stream.on('data', (bytes: Uint8Array) => connection.onBytes(bytes, bytes.length));
  return connection;
}

function connectionOf(stream: Duplex): Connection {
  const connection: Connection = { stream, onBytes: () => void stream.destroy(), onClose: () => {}, receivedBytes: 0 };
  stream.on('error', () => {}).once('close', () => connection.onClose()); // 'close' follows an error
  return connection;
}
