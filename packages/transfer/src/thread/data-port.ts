import { once } from 'node:events';
import { createServer } from 'node:net';
import type { AddressInfo, Socket } from 'node:net';
import { createServer as createTlsServer } from 'node:tls';
import type { TLSSocket } from 'node:tls';
import type { HandshakeQueue } from '@quarry/network/messages';
import { errorCode } from '@quarry/runtime';
import { CONNECTIONS, increase, REFUSED } from '../counters.ts';
import type { Counters } from '../counters.ts';
import type { Endpoint } from '../data-addresses.ts';
import type { HostLimits } from './host-limits.ts';
import { tlsOptions } from './pair-keys.ts';
import type { PairKeys } from './pair-keys.ts';
import type { Sender } from './sender.ts';

export interface DataPortDeps {
  readonly handshakes: HandshakeQueue;
  readonly counters: Counters;
  /** Receives each connection that is ready for its handshake. Nothing has been read from the socket yet. */
  readonly place: (socket: Socket) => void;
}

export interface DataServerDeps {
  readonly keys: PairKeys;
  readonly limits: Pick<HostLimits, 'noteCertified'>;
  readonly counters: Counters;
  readonly serve: Sender['serve'];
}

type Client = ReturnType<PairKeys['forClient']>;

/** All hosts in a cluster may connect at the same time. */
const BACKLOG = 1024;
/**
 * A socket is dropped after waiting this long in the handshake queue, because a paused socket does not notice that its
 * client has disconnected.
 */
const MAX_WAIT_MS = 10_000;
const HANDSHAKE_TIMEOUT_MS = 20_000;
export const KEEP_ALIVE_MS = 30_000;

/**
 * Accepts data connections and hands each one over when the handshake queue admits it. Resolves to the port of each
 * endpoint.
 */
export async function listenForData(deps: DataPortDeps, endpoints: readonly Endpoint[]): Promise<number[]> {
  const accept = (socket: Socket): void => {
    socket.on('error', () => {}); // the client may disconnect while queued
    const giveUp = (): void => void socket.destroy();
    socket.setTimeout(MAX_WAIT_MS, giveUp);
    deps.handshakes.add(addressOf(socket), {
      isOpen: () => !socket.destroyed,
      begin() {
        socket.setTimeout(0, giveUp);
        deps.place(socket);
      },
      drop() {
        socket.destroy();
        increase(deps.counters, REFUSED, 1);
      },
    });
  };
  const options = { pauseOnConnect: true, noDelay: true, keepAlive: true, keepAliveInitialDelay: KEEP_ALIVE_MS };
  const ports: number[] = [];
  for (const { host, port } of endpoints) {
    const server = createServer(options, accept);
    // A wildcard IPv6 socket also accepts IPv4, unless another endpoint uses the same port for IPv4.
    const ipv6Only = host === '::' && endpoints.some((other) => other.port === port && !other.host.includes(':'));
    server.listen({ host, port, ipv6Only, backlog: BACKLOG });
    await once(server, 'listening').catch((error: unknown) => {
      if (!ipv6Only || errorCode(error) === 'EADDRINUSE') throw error; // otherwise the kernel has no IPv6 support
    });
    server.on('error', () => increase(deps.counters, REFUSED, 1)); // for example, too many open files
    ports.push((server.address() as AddressInfo | null)?.port ?? port);
  }
  return ports;
}

function addressOf({ remoteAddress = '' }: Socket): string {
  return remoteAddress.replace(/^::ffff:/, '');
}

/** Returns a function that performs the TLS handshake on a connection and then passes it to `serve`. */
export function createDataServer({ keys, limits, counters, serve }: DataServerDeps): (socket: Socket) => void {
  const claims = new WeakMap<TLSSocket, { readonly identity: string; readonly client: Client }>();
  const refuse = (socket: TLSSocket): void => {
    socket.destroy();
    increase(counters, REFUSED, 1);
  };
  const server = createTlsServer({
    ...tlsOptions,
    handshakeTimeout: HANDSHAKE_TIMEOUT_MS,
    pskCallback(socket, identity) {
      // A client can offer hundreds of PSK identities. Consider only the first, because each one costs a key agreement.
      const claim = claims.get(socket) ?? { identity, client: keys.forClient(identity) };
      claims.set(socket, claim);
      return (claim.identity === identity && claim.client?.psk) || null;
    },
  });
  server.on('tlsClientError', (_error, socket) => refuse(socket));
  server.on('secureConnection', (socket) => {
    const peer = claims.get(socket)?.client?.peer;
    if (!peer || !socket.isSessionReused()) return refuse(socket);
    limits.noteCertified(addressOf(socket), peer);
    increase(counters, CONNECTIONS, 1);
    socket.once('close', () => increase(counters, CONNECTIONS, -1));
    serve({ peer, isLibp2p: false }, socket);
  });
  return (socket) => void server.emit('connection', socket);
}
