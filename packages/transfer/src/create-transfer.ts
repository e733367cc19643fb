import type { HostsByAddress } from '@quarry/network/messages';
import { createArrivals } from './arrivals.ts';
import { CONNECTIONS, countOf, createCounters, IS_QUOTA_LIMITED, REFUSED } from './counters.ts';
import { dataAddressOf, parseEndpoint } from './data-addresses.ts';
import { portOf } from './port-stream.ts';
import { createSegmentClient } from './segment-client.ts';
import { SEGMENT_PROTOCOL } from './segment-messages.ts';
import { createSegmentServer } from './segment-server.ts';
import { createTrafficTable } from './traffic.ts';
import type { TransferDeps, TransferOptions, TransferRates, TransferService } from './transfer-service.ts';
import { createTransferThread } from './transfer-thread.ts';

const NO_LIMITS: TransferRates = { uploadBytesPerSecond: Infinity, downloadBytesPerSecond: Infinity };
const SEED_BYTES = 32;

/** Resolves when the data port listens. Rejects with SWARM_BAD_ADDRESS if an address is wrong or in use. */
export async function createTransfer(deps: TransferDeps, options: TransferOptions): Promise<TransferService> {
  const { store, network, identity, certificate, cluster, admits, quota, clock, logger } = deps;
  const files = store.chunkFiles;
  if (!files) throw new TypeError('transfers need a store with files');
  const announced = (options.announce ?? []).map(parseEndpoint);
  let listen = options.listen.map(parseEndpoint);
  let rates = checkRates(options.rates ?? NO_LIMITS);
  let hosts: HostsByAddress = new Map();

  const self = identity.peerId;
  const seed = new Uint8Array(identity.privateKey.raw.subarray(0, SEED_BYTES));
  const keys = {
    peerId: self,
    seed,
    certificate: new Uint8Array(certificate.encoded),
    cluster: new Uint8Array(cluster),
  };
  const host = { isSeeder: quota !== undefined, linkBytesPerSecond: options.linkBytesPerSecond ?? Infinity };
  const counters = createCounters();
  const thread = createTransferThread({
    clock,
    logger,
    start: () => ({ keys, listen, rates, hosts, host, counters }),
    onMessage: (message) =>
      message.kind === 'received' ? client.handleResult(message.id, message.result) : server.handle(message),
    onExit() {
      counters[CONNECTIONS] = 0;
      client.handleThreadExit();
      server.handleThreadExit();
    },
  });
  const arrivals = createArrivals(clock);
  const traffic = createTrafficTable(deps.isOtherZone);
  const shared = { self, files, thread, arrivals, traffic, clock, logger };
  const client = createSegmentClient({ ...shared, network });
  const server = createSegmentServer({ ...shared, store, admits, quota });

  const updateQuota = (): void => void (counters[IS_QUOTA_LIMITED] = Number(quota?.isLimited() ?? false));
  const listeners = [
    store.onPresent((pack) => arrivals.notify(pack)),
    store.onAbsent((pack) => server.recall(pack)),
    quota?.onChange(updateQuota),
  ];
  const removeListeners = (): void => listeners.splice(0).forEach((remove) => remove?.());
  updateQuota();
  // Without a data port, the first stream starts the thread.
  if (listen.length > 0) {
    const ports = await thread.listen().catch((error: unknown) => {
      removeListeners();
      throw error;
    });
    listen = listen.map((endpoint, i) => ({ ...endpoint, port: ports[i] ?? 0 }));
  }
  network.handleBytes(SEGMENT_PROTOCOL, (peer, stream) => {
    const port = portOf(stream);
    thread.begin({ kind: 'accept', peer, port }, port);
  });
  const isAnnounced = options.isAnnounced !== false && listen.length > 0;
  const addresses = isAnnounced ? [...new Set((announced.length > 0 ? announced : listen).map(dataAddressOf))] : [];

  return {
    addresses: () => addresses,
    receive: (request, abortOptions) => client.receive(request, abortOptions),
    probe: (source, abortOptions) => client.probe(source, abortOptions),
    setRates(next) {
      rates = checkRates(next);
      thread.send({ kind: 'rates', rates });
    },
    setHosts(next) {
      hosts = next;
      thread.send({ kind: 'hosts', hosts });
    },
    figures: () => ({
      ...traffic.figures(),
      ...client.figures(),
      connections: countOf(counters, CONNECTIONS),
      refusedConnections: countOf(counters, REFUSED),
    }),
    disconnect(peer) {
      client.disconnect(peer);
      thread.send({ kind: 'disconnect', peer });
    },
    async close() {
      removeListeners();
      await client.close();
      await thread.close();
    },
  };
}

/** A wrong rate must fail here, and not in the thread. */
function checkRates({ uploadBytesPerSecond, downloadBytesPerSecond }: TransferRates): TransferRates {
  if (uploadBytesPerSecond > 0 && downloadBytesPerSecond > 0) return { uploadBytesPerSecond, downloadBytesPerSecond };
  throw new TypeError(`rates must be above 0, not ${uploadBytesPerSecond} and ${downloadBytesPerSecond}`);
}
