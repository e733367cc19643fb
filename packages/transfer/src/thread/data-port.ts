import { once } from 'node:events';
import type { AddressInfo, Socket } from 'node:net';
import { createServer } from 'node:tls';
import type { Server, TLSSocket } from 'node:tls';
import { errorCode } from '@quarry/runtime';
import { CONNECTIONS, increase, REFUSED } from '../counters.ts';
import type { Counters } from '../counters.ts';
import type { Endpoint } from '../data-addresses.ts';
import { addWithin } from './connection-table.ts';
import type { Incoming } from './connection-table.ts';
import { tlsOptions } from './pair-keys.ts';
import type { PairKeys } from './pair-keys.ts';
import type { Sender } from './sender.ts';

export interface DataPortDeps {
  readonly keys: PairKeys;
  readonly counters: Counters;
  readonly serve: Sender['serve'];
}

type Client = ReturnType<PairKeys['forClient']>;

/** Limits for connections before the end of their handshake. All hosts of a cluster may connect at once. */
const STRANGERS = { maxPerOwner: 64, maxTotal: 1024 };
const HANDSHAKE_TIMEOUT_MS = 20_000;
export const KEEP_ALIVE_MS = 30_000;

/** Accepts data connections, and passes them on after the handshake. Resolves to the port of each endpoint. */
export async function listenForData(deps: DataPortDeps, endpoints: readonly Endpoint[]): Promise<number[]> {
  const strangers = new Set<Incoming>();
  const ports: number[] = [];
  for (const { host, port } of endpoints) {
    const server = createDataServer(deps, strangers);
    // A socket for all IPv6 addresses also accepts IPv4, unless another endpoint needs the port for that.
    const ipv6Only = host === '::' && endpoints.some((other) => other.port === port && !other.host.includes(':'));
    server.listen({ host, port, ipv6Only, backlog: STRANGERS.maxTotal });
    await once(server, 'listening').catch((error: unknown) => {
      if (!ipv6Only || errorCode(error) === 'EADDRINUSE') throw error; // otherwise the kernel has no IPv6
    });
    server.on('error', () => increase(deps.counters, REFUSED, 1)); // for example, too many open files
    ports.push((server.address() as AddressInfo | null)?.port ?? port);
  }
  return ports;
}

function createDataServer({ keys, counters, serve }: DataPortDeps, strangers: Set<Incoming>): Server {
  const claims = new WeakMap<TLSSocket, { readonly identity: string; readonly client: Client }>();
  /** Node has no public link from a TLS socket to its TCP socket, but they have the same addresses. */
  const handshakes = new Map<string, Incoming>();
  const nameOf = (socket: Socket): string => `${socket.remoteAddress} ${socket.remotePort} ${socket.localAddress}`;
  const hostOf = (socket: Socket): string => socket.remoteAddress?.replace(/^::ffff:/, '') ?? '';

  const server = createServer({
    ...tlsOptions,
    noDelay: true,
    keepAlive: true,
    keepAliveInitialDelay: KEEP_ALIVE_MS,
    handshakeTimeout: HANDSHAKE_TIMEOUT_MS,
    pskCallback(socket, identity) {
      // A client can offer hundreds of identities. Only the first one counts, because each costs a key agreement.
      const claim = claims.get(socket) ?? { identity, client: keys.forClient(identity) };
      claims.set(socket, claim);
      return (claim.identity === identity && claim.client?.psk) || null;
    },
  });
  server.prependListener('connection', (socket: Socket) => {
    const name = nameOf(socket);
    const stranger = { owner: hostOf(socket), close: () => void socket.destroy() };
    handshakes.set(name, stranger);
    addWithin(strangers, stranger, STRANGERS);
    socket.once('close', () => {
      strangers.delete(stranger);
      if (handshakes.get(name) !== stranger) return;
      handshakes.delete(name);
      increase(counters, REFUSED, 1);
    });
  });
  server.on('tlsClientError', (_error, socket) => socket.destroy());
  server.on('secureConnection', (socket) => {
    const peer = claims.get(socket)?.client?.peer;
    const stranger = handshakes.get(nameOf(socket));
    if (!peer || !stranger || !socket.isSessionReused()) return void socket.destroy();
    handshakes.delete(nameOf(socket));
    strangers.delete(stranger);
    increase(counters, CONNECTIONS, 1);
    socket.once('close', () => increase(counters, CONNECTIONS, -1));
    serve({ peer, isLibp2p: false }, socket);
  });
  return server;
}
