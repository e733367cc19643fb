/**
 * A network with separate connections for bulk data, in a thread of their own. The way of a request:
 *
 *   main thread   relay-requests                                                           relay-answers, handler
 *   bulk thread   relay-requests, exchange-client, bulk-paths → TLS or TCP → bulk-server, relay-answers
 *
 * If there is no such connection, the request uses the libp2p network below. Everything else always does: connections,
 * gossip, small requests, and the secrets for bulk connections (bulk-secrets.ts).
 */
import { once } from 'node:events';
import { MessageChannel, Worker } from 'node:worker_threads';
import type { PeerId } from '@quarry/content';
import { messageOf } from '@quarry/runtime';
import type { Logger } from '@quarry/runtime';
import type { Libp2pNetwork } from '../network/libp2p-network.ts';
import type { Traffic } from '../network/traffic.ts';
import { decodeBulkAsk, decodeBulkOffer, encodeBulkAsk, encodeBulkOffer } from '../protocol/bulk-offer.ts';
import type { BulkOffer } from '../protocol/bulk-offer.ts';
import { protocolLimits, protocols } from '../protocol/protocols.ts';
import { SwarmError } from '../swarm-error.ts';
import { bulkAddressOf, parseBulkAddress } from './bulk-connect.ts';
import { countersIn, createCounterMemory } from './bulk-counters.ts';
import { bulkOptions } from './bulk-options.ts';
import type { BulkOptions, ChosenBulkOptions } from './bulk-options.ts';
import type { BulkThreadStart, InBulkThread, InMainThread } from './bulk-thread.ts';
import { relayAnswers } from './relay-answers.ts';
import { relayRequests } from './relay-requests.ts';
import { createThreadLink } from './thread-link.ts';

export interface BulkDeps {
  readonly logger: Logger;
  /** Runs `runBulkThread`. Resolves when its port has closed, and rejects if it fails. Default: in a worker thread. */
  readonly runThread?: (start: BulkThreadStart) => Promise<unknown>;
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

/**
 * Resolves when it accepts bulk connections. Closing it also closes `network`. Rejects with SWARM_BAD_ADDRESS if it
 * cannot listen, and leaves nothing open then.
 */
export async function createBulkNetwork(
  network: Libp2pNetwork,
  { logger, runThread = runWorker }: BulkDeps,
  chosen: ChosenBulkOptions,
): Promise<BulkNetwork> {
  const options = bulkOptions(chosen);
  const announced = options.announce.map(parseBulkAddress);
  const { port1, port2 } = new MessageChannel();
  const memory = createCounterMemory();
  const link = createThreadLink(port1);
  const thread = link.remote<InBulkThread>();
  const admitted = new Set<PeerId>();
  const counters = countersIn(memory);
  const request = relayRequests(link);
  const answers = relayAnswers(link, (peer) => admitted.has(peer));
  let fallbacks = 0;
  let isRunning = true;
  let closed: Promise<void> | undefined;

  link.offer<InMainThread>({
    askForOffer: (peer) => askForOffer(network, peer, options),
    log: (level, message, fields) => logger[level](message, fields),
  });
  const ended = runThread({ port: port2, options, counters: memory })
    .catch((error: unknown) => logger.error(THREAD_FAILED, { error: messageOf(error) }))
    .finally(() => {
      isRunning = false;
      answers.close();
    });
  const listening = await thread.call('listening').catch(async (error: unknown) => {
    link.close();
    await ended;
    throw error;
  });
  const places = announced.length > 0 ? announced : listening;

  const admit = (peer: PeerId): void => {
    admitted.add(peer);
    thread.tell('admit', peer);
  };
  const cut = (peer: PeerId, message: string): void => {
    admitted.delete(peer);
    thread.tell('cut', peer, message);
  };
  const forgetPeers = network.listen({
    peerConnected: admit,
    peerDisconnected: (peer) => cut(peer, 'the peer is not connected any more'),
  });
  for (const peer of network.peers()) admit(peer);
  network.handle(protocols.bulk, { maxRequestBytes: 1 }, async ({ peer, bytes }) => {
    const mode = decodeBulkAsk(bytes).wantsPlain && options.mode === 'plain' ? 'plain' : 'tls';
    const offers = options.offers && listening.length > 0 && isRunning;
    const secret = offers ? await thread.call('secretFor', peer, mode) : undefined;
    return encodeBulkOffer(secret && { ...secret, mode, places });
  });

  return {
    ...network,
    async request(peer, protocol, bytes, requestOptions) {
      if (options.connects && options.protocols.includes(protocol) && admitted.has(peer) && !closed) {
        const answer = isRunning ? await request(peer, protocol, bytes, requestOptions) : undefined;
        if (answer) return answer;
        fallbacks += 1;
      }
      return await network.request(peer, protocol, bytes, requestOptions);
    },
    handle(protocol, handleOptions, handler) {
      const forget = network.handle(protocol, handleOptions, handler);
      if (!options.protocols.includes(protocol)) return forget;
      const stop = answers.serve({ protocol, ...handleOptions, handler });
      return () => {
        stop();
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
    traffic: () => addTraffic(network.traffic(), counters),
    bulkAddresses: () => (closed || !isRunning || !options.offers ? [] : places.map(bulkAddressOf)),
    bulk() {
      const { sentBytes, receivedBytes, openConnections, refused } = counters;
      return { sentBytes, receivedBytes, openConnections: isRunning ? openConnections : 0, fallbacks, refused };
    },
    close() {
      closed ??= (async () => {
        forgetPeers();
        await thread.call('close').catch(() => {}); // It may have failed before.
        link.close();
        await Promise.all([ended, network.close()]);
      })();
      return closed;
    },
  };
}

const THREAD_FAILED = 'the thread for data connections failed, so transfers are much slower now. Restart Quarry';

/** The script is TypeScript in the sources, and JavaScript after a build or in the bundle. */
function runWorker(start: BulkThreadStart): Promise<unknown> {
  const script = new URL(`./bulk-worker.${import.meta.url.endsWith('.ts') ? 'ts' : 'js'}`, import.meta.url);
  return once(new Worker(script, { workerData: start, transferList: [start.port], name: 'bulk' }), 'exit');
}

/** Asks a peer for its data port. A place without a host gets the one at which libp2p reaches the peer. */
async function askForOffer(network: Libp2pNetwork, peer: PeerId, options: BulkOptions): Promise<BulkOffer | undefined> {
  const request = encodeBulkAsk({ wantsPlain: options.mode === 'plain' });
  const waiting = { maxBytes: protocolLimits.maxBulkOfferBytes, idleTimeoutMs: options.connectTimeoutMs };
  try {
    const offer = decodeBulkOffer(await network.request(peer, protocols.bulk, request, waiting));
    const places = offer?.places.map(({ host, port }) => ({ host: host || (network.hostOf(peer) ?? ''), port })) ?? [];
    return offer && { ...offer, places: places.filter(({ host }) => host !== '') };
  } catch (error) {
    // The operator has turned off the data port of the peer.
    if (error instanceof SwarmError && error.code === 'SWARM_REFUSED') return undefined;
    throw error;
  }
}

function addTraffic(one: Traffic, other: Traffic): Traffic {
  return {
    sentBytes: one.sentBytes + other.sentBytes,
    receivedBytes: one.receivedBytes + other.receivedBytes,
    openRequests: one.openRequests + other.openRequests,
    openServed: one.openServed + other.openServed,
  };
}
