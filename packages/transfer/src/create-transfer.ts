import { availableParallelism } from 'node:os';
import type { HostsByAddress } from '@quarry/network/messages';
import { createArrivals } from './arrivals.ts';
import { createBlockMemory, freeBlockMemory } from './block-memory.ts';
import { createClientTable } from './client-table.ts';
import { CONNECTIONS, createCounters, IS_QUOTA_LIMITED, REFUSED, SENDING, sumOf } from './counters.ts';
import type { Counters } from './counters.ts';
import { dataAddressOf, parseEndpoint } from './data-addresses.ts';
import { portOf } from './port-stream.ts';
import { createSegmentClient } from './segment-client.ts';
import { SEGMENT_PROTOCOL } from './segment-messages.ts';
import { createSegmentServer } from './segment-server.ts';
import { MAX_THREADS } from './thread-choice.ts';
import type { OwnKeys } from './thread-protocol.ts';
import { createTrafficTable } from './traffic.ts';
import type { TransferDeps, TransferOptions, TransferRates, TransferService } from './transfer-service.ts';
import { createTransferThreads } from './transfer-threads.ts';

const NO_LIMITS: TransferRates = { uploadBytesPerSecond: Infinity, downloadBytesPerSecond: Infinity };
const SEED_BYTES = 32;
/** How long recent blocks stay in memory after the last stream has ended. */
const KEEP_BLOCKS_MS = 10_000;

/** Resolves once the data port is listening. Rejects with SWARM_BAD_ADDRESS if an address is invalid or in use. */
export async function createTransfer(deps: TransferDeps, options: TransferOptions): Promise<TransferService> {
  const { cache, network, identity, admits, quota, clock, logger } = deps;
  const files = cache.chunkFiles;
  if (!files) throw new TypeError('transfers require a file-backed cache');
  const announced = (options.announce ?? []).map(parseEndpoint);
  let listen = options.listen.map(parseEndpoint);
  let rates = checkRates(options.rates ?? NO_LIMITS);
  let hosts: HostsByAddress = new Map();
  let isClosed = false;

  const self = identity.peerId;
  const keys = ownKeysOf(deps);
  const host = { isSeeder: quota !== undefined, linkBytesPerSecond: options.linkBytesPerSecond ?? Infinity };
  const allCounters = Array.from({ length: MAX_THREADS }, createCounters);
  const memory = createBlockMemory();
  let cancelFreeing = (): void => {};
  const arrivals = createArrivals(clock);
  const traffic = createTrafficTable(deps.isOtherZone);
  const threads = createTransferThreads({
    clock,
    logger,
    cores: options.cores ?? availableParallelism(),
    start: () => ({ keys, listen, rates, hosts, host, allCounters, memory }),
    totalBytes: () => traffic.plainBytes(),
    onMessage(thread, message) {
      if (message.kind === 'received' || message.kind === 'served') {
        cancelFreeing();
        if (!isClosed) cancelFreeing = clock.after(KEEP_BLOCKS_MS, () => freeBlockMemory(memory));
      }
      if (message.kind === 'received') client.handleResult(message.id, message.result);
      else if (message.kind === 'connected' || message.kind === 'closed') clients.handle(thread, message);
      else server.handle(message);
    },
    onExit(thread) {
      for (const gauge of [CONNECTIONS, SENDING]) (allCounters[thread.index] as Counters)[gauge] = 0;
      for (const part of [client, server, clients]) part.handleThreadExit(thread);
    },
  });
  const clients = createClientTable(threads, clock);
  const shared = { self, files, threads, arrivals, traffic, clock, logger };
  const client = createSegmentClient({ ...shared, network });
  const server = createSegmentServer({ ...shared, clients, cache, admits, quota, onRecipient: deps.onRecipient });

  const updateQuota = (): void => {
    for (const counters of allCounters) counters[IS_QUOTA_LIMITED] = Number(quota?.isLimited() ?? false);
  };
  const listeners = [
    cache.onPresent((pack) => arrivals.notify(pack)),
    cache.onAbsent((pack) => server.recall(pack)),
    quota?.onChange(updateQuota),
    () => cancelFreeing(),
  ];
  const removeListeners = (): void => listeners.splice(0).forEach((remove) => remove?.());
  updateQuota();
  // Without a data port, the thread is started lazily by the first stream.
  if (listen.length > 0) {
    const ports = await threads.listen().catch((error: unknown) => {
      removeListeners();
      throw error;
    });
    listen = listen.map((endpoint, i) => ({ ...endpoint, port: ports[i] ?? 0 }));
  }
  network.handleBytes(SEGMENT_PROTOCOL, (peer, stream) => {
    const port = portOf(stream);
    if (isClosed) port.close();
    else threads.first().send({ kind: 'accept', peer, port }, port);
  });
  const isAnnounced = options.isAnnounced !== false && listen.length > 0;
  const addresses = isAnnounced ? [...new Set((announced.length > 0 ? announced : listen).map(dataAddressOf))] : [];

  return {
    addresses: () => addresses,
    receive: (request, abortOptions) => client.receive(request, abortOptions),
    probe: (source, abortOptions) => client.probe(source, abortOptions),
    setRates(next) {
      rates = checkRates(next);
      threads.broadcast({ kind: 'rates', rates });
    },
    setHosts(next) {
      hosts = next;
      threads.broadcast({ kind: 'hosts', hosts });
    },
    stats: () => ({
      ...traffic.stats(),
      ...client.stats(),
      connections: sumOf(allCounters, CONNECTIONS),
      refusedConnections: sumOf(allCounters, REFUSED) + clients.refused(),
    }),
    recipients: () => server.recipients(),
    disconnect(peer) {
      client.disconnect(peer);
      threads.broadcast({ kind: 'disconnect', peer });
    },
    async close() {
      isClosed = true;
      removeListeners();
      await client.close();
      await threads.close();
    },
  };
}

/** Copies the keys, because posting a view to a thread would clone its entire underlying buffer. */
function ownKeysOf({ identity, certificate, cluster }: TransferDeps): OwnKeys {
  return {
    peerId: identity.peerId,
    seed: new Uint8Array(identity.privateKey.raw.subarray(0, SEED_BYTES)),
    certificate: new Uint8Array(certificate.encoded),
    cluster: new Uint8Array(cluster),
  };
}

/** Validates the rates up front, so that an invalid value throws here rather than in the thread. */
function checkRates({ uploadBytesPerSecond, downloadBytesPerSecond }: TransferRates): TransferRates {
  if (uploadBytesPerSecond > 0 && downloadBytesPerSecond > 0) return { uploadBytesPerSecond, downloadBytesPerSecond };
  throw new TypeError(
    `upload and download rates must be greater than 0, but are ${uploadBytesPerSecond} and ${downloadBytesPerSecond}`,
  );
}
