/**
 * A network with separate connections for bulk data. A request goes through exchange-client and bulk-paths to a TLS or
 * TCP socket, and there through the other node's bulk-server to its handler. If that is not possible, it uses the
 * libp2p network below. Everything else always does: connections, gossip, small requests, and the secrets for bulk
 * connections (bulk-secrets.ts).
 */
import type { PeerId } from '@quarry/content';
import type { Clock, Logger, Random } from '@quarry/runtime';
import { createExchangeClient } from '../network/exchange-client.ts';
import type { Service } from '../network/exchange-server.ts';
import type { Libp2pNetwork } from '../network/libp2p-network.ts';
import type { Traffic } from '../network/traffic.ts';
import { decodeBulkAsk, encodeBulkOffer } from '../protocol/bulk-offer.ts';
import { protocols } from '../protocol/protocols.ts';
import { SwarmError } from '../swarm-error.ts';
import { bulkAddressOf, parseBulkAddress } from './bulk-connect.ts';
import { countersIn, createCounterMemory } from './bulk-counters.ts';
import { bulkOptions } from './bulk-options.ts';
import type { ChosenBulkOptions } from './bulk-options.ts';
import { createBulkPaths, NoBulkPath } from './bulk-paths.ts';
import { createBulkSecrets } from './bulk-secrets.ts';
import { createBulkServer } from './bulk-server.ts';

export interface BulkDeps {
  readonly clock: Clock;
  /** Must be cryptographically secure, because it creates secrets. */
  readonly random: Random;
  readonly logger: Logger;
}

/** Statistics of bulk connections. */
export interface BulkFigures {
  readonly sentBytes: number;
  readonly receivedBytes: number;
  /** Outgoing and incoming connections. */
  readonly openConnections: number;
  /** Number of requests of bulk protocols that used libp2p instead. */
  readonly fallbacks: number;
  /** Incoming connections that failed to authenticate. */
  readonly refused: number;
}

/** `traffic()` counts bulk connections and libp2p together. */
export interface BulkNetwork extends Libp2pNetwork {
  /**
   * The addresses for bulk data that peers learn, as multiaddrs. `/tcp/<port>` stands for any address at which they
   * reach this node.
   */
  bulkAddresses(): readonly string[];
  bulk(): BulkFigures;
}

const GONE = 'the peer is not connected any more';

/**
 * Resolves when it accepts bulk connections. Closing it also closes `network`. Rejects with SWARM_BAD_ADDRESS if it
 * cannot listen, and leaves nothing open then.
 */
export async function createBulkNetwork(
  network: Libp2pNetwork,
  deps: BulkDeps,
  chosen: ChosenBulkOptions,
): Promise<BulkNetwork> {
  const options = bulkOptions(chosen);
  const announced = options.announce.map(parseBulkAddress);
  const services = new Map<string, Service>();
  const traffic = countersIn(createCounterMemory());
  const secrets = createBulkSecrets(deps.random, {
    maxTicketsPerPeer: options.protocols.length * options.maxConnectionsPerPeer,
  });
  const server = await createBulkServer({ ...deps, secrets, traffic, services }, options);
  const connected = new Set<PeerId>();
  const paths = createBulkPaths({ ...deps, network, traffic, isConnected: (peer) => connected.has(peer) }, options);
  const client = createExchangeClient(
    { clock: deps.clock, traffic, open: (peer, _protocol, signal) => paths.open(peer, signal) },
    {
      maxStreamsPerPeer: options.maxConnectionsPerPeer,
      idleTimeoutMs: options.idleTimeoutMs,
      idleStreamMs: options.idleConnectionMs,
      isForAny: true,
    },
  );
  const places = announced.length > 0 ? announced : server.places;
  let fallbacks = 0;
  let closed: Promise<void> | undefined;

  const join = (peer: PeerId): void => {
    connected.add(peer);
    secrets.admit(peer);
  };
  const cut = (peer: PeerId, message: string): void => {
    const error = new SwarmError('SWARM_UNREACHABLE', message, { details: { peer }, canRetry: true });
    secrets.forget(peer);
    paths.cut(peer, error);
    server.cut(peer, error);
  };
  const leave = (peer: PeerId): void => {
    connected.delete(peer);
    cut(peer, GONE);
  };
  const forgetPeers = network.listen({ peerConnected: join, peerDisconnected: leave });
  for (const peer of network.peers()) join(peer);
  network.handle(protocols.bulk, { maxRequestBytes: 1 }, async ({ peer, bytes }) => {
    const { wantsPlain } = decodeBulkAsk(bytes);
    const mode = wantsPlain && options.mode === 'plain' ? 'plain' : 'tls';
    const offers = options.offers && server.places.length > 0;
    const secret = !offers ? undefined : mode === 'plain' ? secrets.ticketFor(peer) : secrets.keyFor(peer);
    return encodeBulkOffer(secret && { ...secret, mode, places });
  });

  return {
    ...network,
    async request(peer, protocol, bytes, requestOptions) {
      const isBulk = options.connects && options.protocols.includes(protocol) && connected.has(peer);
      if (!isBulk || closed) return await network.request(peer, protocol, bytes, requestOptions);
      try {
        return await client.request(peer, protocol, bytes, requestOptions);
      } catch (error) {
        if (!(error instanceof NoBulkPath)) throw error;
      }
      fallbacks += 1;
      return await network.request(peer, protocol, bytes, requestOptions);
    },
    handle(protocol, handleOptions, handler) {
      const forget = network.handle(protocol, handleOptions, handler);
      if (!options.protocols.includes(protocol)) return forget;
      services.set(protocol, { protocol, ...handleOptions, handler });
      return () => {
        services.delete(protocol);
        forget();
      };
    },
    hangUp(peer) {
      cut(peer, 'hung up');
      network.hangUp(peer);
    },
    ban(peer, reason) {
      cut(peer, 'the peer is banned');
      network.ban(peer, reason);
    },
    unban: (peer) => network.unban(peer),
    traffic: () => addTraffic(network.traffic(), traffic),
    bulkAddresses: () => (closed || !options.offers ? [] : places.map(bulkAddressOf)),
    bulk: () => ({
      sentBytes: traffic.sentBytes,
      receivedBytes: traffic.receivedBytes,
      openConnections: traffic.openConnections,
      fallbacks,
      refused: traffic.refused,
    }),
    close() {
      closed ??= (async () => {
        const error = new SwarmError('SWARM_CLOSED', 'the network is closed');
        forgetPeers();
        client.close(error);
        paths.close(error);
        await Promise.all([server.close(error), network.close()]);
      })();
      return closed;
    },
  };
}

function addTraffic(one: Traffic, other: Traffic): Traffic {
  return {
    sentBytes: one.sentBytes + other.sentBytes,
    receivedBytes: one.receivedBytes + other.receivedBytes,
    openRequests: one.openRequests + other.openRequests,
    openServed: one.openServed + other.openServed,
  };
}
