/**
 * Accepts bulk connections. A connection must first prove its peer: by a TLS handshake with the key that the peer got
 * over Noise, or, if both sides want plain TCP, by a ticket. Then it is served like a libp2p stream on which each
 * request names its protocol.
 */
import { once } from 'node:events';
import { createServer } from 'node:net';
import type { AddressInfo, Server, Socket } from 'node:net';
import { createServer as createTlsServer } from 'node:tls';
import type { TLSSocket } from 'node:tls';
import type { PeerId } from '@quarry/content';
import type { Clock, Logger, StallWatch } from '@quarry/runtime';
import { createStallWatch } from '@quarry/runtime';
import { createExchangeServer } from '../network/exchange-server.ts';
import type { Service } from '../network/exchange-server.ts';
import { asError } from '../network/buffered-stream.ts';
import type { FramedStream } from '../network/buffered-stream.ts';
import { createLimitedConnections, createConnectionBook } from '../network/connection-limits.ts';
import { BULK_ID_BYTES, BULK_SECRET_BYTES } from '../protocol/bulk-offer.ts';
import type { BulkPlace } from '../protocol/bulk-offer.ts';
import { SwarmError } from '../swarm-error.ts';
import {
  bulkAddressOf,
  parseBulkAddress,
  placeOf,
  ADMITTED,
  FULL,
  TICKET_MARK,
  TLS_FIRST_BYTE,
  tlsOptions,
} from './bulk-connect.ts';
import type { BulkCounters } from './bulk-counters.ts';
import type { BulkOptions } from './bulk-options.ts';
import type { BulkSecrets } from './bulk-secrets.ts';
import { SocketStream } from './socket-stream.ts';

export interface BulkServer {
  /** The addresses and actual ports on which this node listens. May be empty. */
  readonly places: readonly BulkPlace[];
  /** Closes all incoming connections of the peer. */
  cut(peer: PeerId, error: Error): void;
  close(error: Error): Promise<void>;
}

export interface BulkServerDeps {
  readonly clock: Clock;
  readonly logger: Logger;
  readonly secrets: BulkSecrets;
  readonly traffic: BulkCounters;
  readonly services: ReadonlyMap<string, Service>;
}

/**
 * Maximum size of a request for an unknown protocol. It is read before it is refused, so that the peer gets the answer.
 */
const MAX_REFUSED_BYTES = 1024 * 1024;
/**
 * A connection that transfers nothing for this number of times `idleConnectionMs` is closed, if the peer has not closed
 * it.
 */
const IDLE_FACTOR = 4;

/** Rejects with SWARM_BAD_ADDRESS when it cannot listen; nothing is left open then. */
export async function createBulkServer(deps: BulkServerDeps, options: BulkOptions): Promise<BulkServer> {
  const { clock, logger, secrets, traffic, services } = deps;
  const exchanges = createExchangeServer(deps, { ...options, idleTimeoutMs: options.answerIdleMs });
  const book = createConnectionBook({
    maxPerPeer: 2 * options.maxConnectionsPerPeer * options.protocols.length,
    maxConnections: options.maxConnections,
    // An honest peer rarely has more than one for each request that it may send at once.
    fairPerPeer: 2 * options.maxConnectionsPerPeer,
    onChange: (by) => void (traffic.openConnections += by),
  });
  const refuse = (socket: Socket, why: string): void => {
    logger.debug('refused a data connection', { address: socket.remoteAddress, why });
    socket.destroy();
  };
  const sockets = createOpenSockets(deps, options, refuse);

  const tls = createHandshakes(secrets, { refuse, onPeer: (peer, socket) => serveConnection(peer, socket) });
  /** TLS and plain TCP share one port, and differ in their first byte. A silent client uses no TLS state. */
  const onFirstBytes = (socket: Socket): void => {
    socket.once('data', (first: Buffer) => {
      socket.pause();
      socket.unshift(first);
      if (first[0] === TLS_FIRST_BYTE) return void tls.emit('connection', socket);
      if (first[0] !== TICKET_MARK || options.mode !== 'plain') return refuse(socket, 'speaks another protocol');
      serveConnection(undefined, socket);
    });
  };

  /** Serves the requests of a connection after its authentication. */
  const serveConnection = (proof: PeerId | undefined, socket: Socket): void => {
    let peer = proof;
    let watch: StallWatch | undefined;
    const onBytes =
      (count: 'sentBytes' | 'receivedBytes') =>
      (byteLength: number): void => {
        watch?.touch();
        if (peer !== undefined) traffic[count] += byteLength;
      };
    const stream = new SocketStream(() => socket, {
      clock,
      sendPartBytes: options.sendPartBytes,
      onSent: onBytes('sentBytes'),
      onReceived: onBytes('receivedBytes'),
    });
    const begin = async (): Promise<void> => {
      stream.expect(true);
      peer ??= await readTicket(stream, secrets);
      if (peer === undefined) return refuse(socket, 'came with a void ticket');
      sockets.proven(socket);
      if (!book.add(peer, stream)) {
        await stream.send(Uint8Array.of(FULL));
        await stream.flush();
        return stream.close();
      }
      await stream.send(Uint8Array.of(ADMITTED));
      watch = createStallWatch(clock, IDLE_FACTOR * options.idleConnectionMs, () => stream.abort(idle(peer)));
      watch.expect();
      stream.onEnd(() => watch?.stop());
      await exchanges.serve(peer, stream, async () => {
        const protocol = await readProtocol(stream);
        return services.get(protocol) ?? refusing(protocol);
      });
    };
    begin().catch((error: unknown) => stream.abort(asError(error)));
    socket.resume(); // the first byte may have been read and put back
  };

  const servers: Server[] = [];
  const close = async (error: Error): Promise<void> => {
    exchanges.close(error);
    book.abortAll(error);
    sockets.close();
    await Promise.all(
      servers.map(async (server) => {
        if (!server.listening) return;
        server.close();
        await once(server, 'close');
      }),
    );
  };
  const places: BulkPlace[] = [];
  try {
    for (const address of options.listen) {
      const server = createServer({ noDelay: true, keepAlive: true });
      servers.push(server);
      server.on('connection', (socket) => sockets.add(socket));
      server.on('connection', onFirstBytes);
      const place = await listenOn(server, address);
      places.push(place);
      logger.debug('listening for data connections', { address: bulkAddressOf(place), mode: options.mode });
    }
  } catch (error) {
    await close(new SwarmError('SWARM_CLOSED', 'the network did not open'));
    throw error;
  }
  return {
    places,
    cut(peer, error) {
      book.abort(peer, error);
      exchanges.forget(peer);
    },
    close,
  };
}

/** TLS for sockets that it receives as 'connection'. Calls `onPeer` for those whose peer used one of our keys. */
function createHandshakes(
  secrets: BulkSecrets,
  {
    refuse,
    onPeer,
  }: {
    readonly refuse: (socket: Socket, why: string) => void;
    readonly onPeer: (peer: PeerId, socket: Socket) => void;
  },
): Server {
  const identities = new WeakMap<TLSSocket, string>();
  const tls = createTlsServer({
    ...tlsOptions,
    noDelay: true,
    pskCallback(socket, identity) {
      const key = secrets.findKey(identity);
      if (!key) return null;
      identities.set(socket as TLSSocket, identity);
      return key.secret;
    },
  });
  tls.on('tlsClientError', (error, socket) => {
    refuse(socket, error.message);
  });
  tls.on('secureConnection', (socket) => {
    const identity = identities.get(socket);
    // Without one of our keys there is no handshake. But the peer may have left or been banned since then.
    const key = identity === undefined ? undefined : secrets.findKey(identity);
    if (!key || !socket.isSessionReused()) return refuse(socket, 'came without a key');
    onPeer(key.peer, socket);
  });
  return tls;
}

/** All open connections. Closes connections that do not authenticate in time. */
interface OpenSockets {
  add(socket: Socket): void;
  proven(socket: Socket): void;
  /** Closes all, and those that are added later. */
  close(): void;
}

function createOpenSockets(
  { clock, traffic }: BulkServerDeps,
  options: BulkOptions,
  refuse: (socket: Socket, why: string) => void,
): OpenSockets {
  /** By endpoint, because TLS wraps the socket in another. */
  const pending = createLimitedConnections<string>({ max: options.maxStrangers, drops: 'oldest' });
  const sockets = new Map<string, Socket>();
  const deadlines = new Map<string, () => void>();
  let hasClosed = false;
  return {
    add(socket) {
      const name = endpointOf(socket);
      socket.on('error', () => {}); // 'close' follows
      if (hasClosed || name === '') return void socket.destroy();
      sockets.set(name, socket);
      const cancel = clock.after(options.connectTimeoutMs, () => refuse(socket, 'said nothing in time'));
      deadlines.set(name, cancel);
      socket.once('close', () => {
        cancel();
        sockets.delete(name);
        deadlines.delete(name);
        if (pending.remove(name)) traffic.refused += 1;
      });
      const dropped = sockets.get(pending.add(name, socket.remoteAddress ?? '') ?? '');
      if (!dropped) return;
      traffic.refused += 1;
      refuse(dropped, 'too many connections whose peer is not known');
    },
    proven(socket) {
      const name = endpointOf(socket);
      pending.remove(name);
      deadlines.get(name)?.();
    },
    close() {
      hasClosed = true;
      for (const socket of sockets.values()) socket.destroy();
      for (const cancel of deadlines.values()) cancel();
    },
  };
}

/** Rejects with SWARM_BAD_ADDRESS. */
async function listenOn(server: Server, address: string): Promise<BulkPlace> {
  const { host, port } = parseBulkAddress(address);
  try {
    server.listen({ host, port });
    await once(server, 'listening');
  } catch (cause) {
    throw new SwarmError(
      'SWARM_BAD_ADDRESS',
      `cannot listen on ${address} for data. Check that no other process uses the port, and that this host has the address`,
      { details: { listen: address }, cause },
    );
  }
  return placeOf({ host, port: (server.address() as AddressInfo).port });
}

/** Returns the peer that got this ticket. Undefined: the ticket is not valid. */
async function readTicket(stream: FramedStream, secrets: BulkSecrets): Promise<PeerId | undefined> {
  const ticket = new Uint8Array(1 + BULK_ID_BYTES + BULK_SECRET_BYTES);
  await stream.fill(ticket);
  return secrets.redeem(ticket.subarray(1, 1 + BULK_ID_BYTES), ticket.subarray(1 + BULK_ID_BYTES));
}

async function readProtocol(stream: FramedStream): Promise<string> {
  const head = new Uint8Array(1);
  await stream.fill(head);
  const name = new Uint8Array(head[0] ?? 0);
  await stream.fill(name);
  return Buffer.from(name).toString('latin1');
}

function refusing(protocol: string): Service {
  return {
    protocol,
    maxRequestBytes: MAX_REFUSED_BYTES,
    handler: async () => {
      throw new SwarmError('SWARM_REFUSED', `this host does not support ${protocol}`);
    },
  };
}

function idle(peer: PeerId | undefined): SwarmError {
  return new SwarmError('SWARM_UNREACHABLE', 'the connection was not used for long', { details: { peer } });
}

/** Identifies a connection, with the same result for its TCP and TLS socket. Empty if it is closed. */
function endpointOf({ remoteAddress, remotePort, localAddress, localPort }: Socket): string {
  return remotePort === undefined ? '' : `${remoteAddress} ${remotePort} ${localAddress} ${localPort}`;
}
