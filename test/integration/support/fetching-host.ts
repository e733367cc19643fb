// An in-process host with a real cache, network, tracker, quota client, transfer service and fetcher, but no daemon.
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { PackCache, PeerId } from '@quarry/content';
import { certify, createIdentity, createLibp2pNetwork } from '@quarry/network';
import type { ClusterKey } from '@quarry/network';
import { silentLogger, systemClock, systemRandom } from '@quarry/runtime';
import type { Lifecycle } from '@quarry/runtime';
import { createDiskCache } from '@quarry/cache';
import { createFetcher, createQuotaClient, openTracker, serveQuota, serveSegments } from '@quarry/tracker';
import type { Fetcher, QuotaClient, TrackerClient } from '@quarry/tracker';
import { createTransfer } from '@quarry/transfer';
import type { TransferOptions, TransferService } from '@quarry/transfer';

export interface FetchingHost {
  readonly peer: PeerId;
  readonly addresses: readonly string[];
  readonly directory: string;
  readonly cache: PackCache;
  readonly client: TrackerClient;
  readonly quota: QuotaClient;
  readonly transfer: TransferService;
  readonly fetcher: Fetcher;
}

interface HostOptions extends Partial<Pick<TransferOptions, 'listen' | 'announce'>> {
  readonly clusterKey: ClusterKey;
  /** Undefined if this host is the seeder. */
  readonly seeder?: FetchingHost;
}

const base = { clock: systemClock, random: systemRandom, logger: silentLogger };
const ANY_PORT = ['/ip4/127.0.0.1/tcp/0'];

export async function startFetchingHost(options: HostOptions, lifecycle: Lifecycle): Promise<FetchingHost> {
  const { clusterKey, seeder, listen = ANY_PORT, announce } = options;
  const role = seeder ? 'node' : 'seeder';
  const directory = await mkdtemp(join(tmpdir(), 'quarry-fetching-'));
  lifecycle.onClose('directory', () => rm(directory, { recursive: true, force: true }));
  const disk = await createDiskCache(base, { directory, reserveBytes: 0, reserveFraction: 0 });
  lifecycle.onClose('cache', () => disk.close());
  const cache = disk.packs;
  const identity = await createIdentity(systemRandom);
  const peer = identity.peerId;
  const credentials = await certify(identity, { role, name: role, zone: '' }, clusterKey);
  const bootstrap = seeder?.addresses ?? [];
  const network = await createLibp2pNetwork({ ...base, ...credentials }, { listen: ANY_PORT, bootstrap });
  lifecycle.onClose('network', () => network.close());
  const facts = { peer, role, host: role, zone: '', version: '0' } as const;
  const opened = openTracker({
    ...base,
    network,
    self: () => ({ ...facts, addresses: network.addresses(), dataAddresses: transfer.addresses() }),
    isExpelled: () => false,
    expectsPeers: seeder !== undefined,
    savedMembers: [],
    saveMembers() {},
  });
  lifecycle.onClose('tracker', () => opened.close());
  const { client, tracker } = opened;
  const quota = createQuotaClient(client, base, { role, limit: { bytesPerSecond: Infinity, reads: Infinity } });
  lifecycle.onClose('quota', () => quota.close());
  const rules = { admits: () => true, isOtherZone: () => false, quota: quota.sendQuota };
  const transferDeps = { ...base, ...rules, ...credentials, cache, network };
  const transfer = await createTransfer(transferDeps, { listen, announce });
  lifecycle.onClose('transfer', () => transfer.close());
  const fetcher = createFetcher({ ...base, client, network, transfer, cache, ban() {} }, { giveUpMs: 120_000 });
  lifecycle.onClose('fetcher', () => fetcher.close());
  serveSegments(tracker, { network });
  serveQuota(tracker, { limit: quota.limit });
  opened.start();
  return { peer, addresses: network.addresses(), directory, cache, client, quota, transfer, fetcher };
}
