/** Wires up the peer-to-peer components: the tracker, the tracker client, the transfer service and peer calls. */
import type { ImageCatalog, PackCache, PeerId, Signer } from '@quarry/content';
import { createClusterImages, type Trust } from '@quarry/download';
import { hostsByAddress, SwarmError } from '@quarry/network';
import type { ClusterKey, Credentials, Libp2pNetwork } from '@quarry/network';
import { isCodedError, messageOf } from '@quarry/runtime';
import type { Clock, Lifecycle, Logger, Random, AbortOptions } from '@quarry/runtime';
import {
  createFetcher,
  createQuotaClient,
  createSettingsClient,
  openTracker,
  serveImages,
  serveQuota,
  serveSegments,
  serveSettings,
} from '@quarry/tracker';
import type { ClusterSetting, HostEntry, Member, StreamEvent } from '@quarry/tracker';
import { createTransfer } from '@quarry/transfer';
import type { TransferOptions } from '@quarry/transfer';
import { DATA_TOPIC, passthroughReasonOf, UNSIGNED_TOPIC, type Warnings } from '../common/warnings.ts';
import type { Config } from '../config/config.ts';
import { version } from '../version.ts';
import { admittedTransfer } from './admitted-transfer.ts';
import { tcpOf } from './explain-connection.ts';
import { createDataProbes } from './data-probes.ts';
import type { DataProbes } from './data-probes.ts';
import { explainDataFinding } from './data-problems.ts';
import { openMemberFile } from './member-file.ts';
import { createPeerCalls } from './peer-calls.ts';
import type { PeerHandlers } from './peer-calls.ts';
import type { QuarrySwarm, SwarmHandlers } from './quarry-swarm.ts';
import { createSeederDrain } from './seeder-drain.ts';
import { createSignatureWaiters } from './signature-waiters.ts';
import type { SwarmRates } from '../common/swarm-stats.ts';

export interface SwarmDeps extends Credentials {
  readonly config: Config;
  readonly self: Pick<Member, 'peer' | 'role' | 'host' | 'zone'>;
  readonly network: Libp2pNetwork;
  readonly signer: Signer;
  /** Set only on a seeder. */
  readonly clusterKey: ClusterKey | undefined;
  readonly cache: PackCache;
  readonly catalog: ImageCatalog;
  /** The initial rate limits. */
  readonly rates: SwarmRates;
  /** This host's link speed, if known. */
  readonly linkBytesPerSecond?: number | undefined;
  /** Returns false for a banned or removed peer, and for every peer if this host is a clone. */
  readonly admits: (peer: PeerId) => boolean;
  readonly isBanned: (peer: PeerId) => boolean;
  readonly trust: Trust;
  /** The host list, indexed by peer ID. The map is updated while the daemon runs. */
  readonly listedHosts: ReadonlyMap<string, HostEntry>;
  /** Whether the peer has been banned or removed cluster-wide. */
  readonly isExpelled: (peer: PeerId) => boolean;
  readonly savedSettings: readonly ClusterSetting[];
  readonly observe: (stream: StreamEvent) => void;
  /** Whether this daemon has been starved of CPU in the last few seconds. */
  readonly isBusy: () => boolean;
  readonly warnings: Warnings;
  readonly clock: Clock;
  readonly random: Random;
  readonly logger: Logger;
}

const UNSIGNED_WARNING_MS = 3_600_000;
/**
 * Reasons for a missing signature that any cloud user can trigger, by keeping a seeder busy or by deleting or
 * deactivating an image. They must not raise an operator warning.
 */
const USER_CAUSED_OBSTACLES: readonly unknown[] = ['busy', 'unknown-image', 'image', 'too-large'];

type OwnHandlers = Omit<SwarmHandlers, keyof PeerHandlers>;

const noHandlers: OwnHandlers = {
  mayDownload: async () => false,
  findOwnTokens: async () => undefined,
  onTombstoned() {},
  onSignRequest: async () => ({
    state: 'refused',
    reason: 'its origin is not Glance',
    obstacle: 'origin',
    workedBytes: 0,
  }),
  onUpload() {},
  onNoSource() {},
  onSetting: async () => {},
  onPurges: async () => {},
  onBanned() {},
  onRecipient() {},
};

/**
 * Opens the swarm components and registers them with `lifecycle`, which closes them even if startup fails. Rejects with
 * a coded error if the data port is in use.
 */
export async function openSwarm(deps: SwarmDeps, lifecycle: Lifecycle): Promise<QuarrySwarm> {
  const { self, network, clock } = deps;
  const handlers = { ...noHandlers };
  let probes: DataProbes | undefined;
  const parts = await openParts(deps, handlers, () => probes?.finding()?.problem, lifecycle);
  const { client, quota, transfer, fetcher, images, calls } = parts;
  const closing = new AbortController();
  lifecycle.onClose('tracker calls', () => closing.abort(new SwarmError('SWARM_CLOSED', 'Quarry is stopping')));
  const untilClosed = ({ signal }: AbortOptions) => ({
    signal: signal ? AbortSignal.any([signal, closing.signal]) : closing.signal,
  });
  const drain = createSeederDrain({ clock, atRisk: (holders, abortOptions) => fetcher.atRisk(holders, abortOptions) });
  const members = (): Member[] => [...client.members().values()].filter(({ peer }) => !deps.isBanned(peer));
  const holdings: QuarrySwarm['holdings'] = (packs, abortOptions) => fetcher.holdings(packs, untilClosed(abortOptions));
  const waiters = createSignatureWaiters(clock);
  const egressOf = (sentBytes: number): number => quota.originBytes() + (self.role === 'seeder' ? sentBytes : 0);

  return {
    ...calls,
    handle(added) {
      Object.assign(handlers, added);
      calls.handle(added);
    },
    async start() {
      // Inherit instead of copying, so that handlers added after the start take effect too.
      await images.start(
        Object.assign(Object.create(handlers) as OwnHandlers, { onSignRequest: waiters.around(handlers) }),
      );
      parts.opened.start();
      probes = startProbes(deps, { ...parts, members }, lifecycle);
    },
    findRecords: (ref, options) => images.findRecords(ref, options),
    findManifest: (id, abortOptions) => images.findManifest(id, abortOptions),
    findDescriptor: (id, options) => images.findDescriptor(id, options),
    listRecords: (abortOptions) => images.listRecords(abortOptions),
    publishTombstone: (key, options) => images.publishTombstone(key, options),
    hasTombstone: (image) => images.hasTombstone(image),
    noteCaller: images.noteCaller,
    seedersFor: images.seedersFor,
    askSeeder: images.askSeeder,
    reportUpload: images.reportUpload,
    reportUnsignedBase: images.reportUnsignedBase,
    requestManifest: (...request) => images.requestManifest(...request),
    requestDescriptor: (...request) => images.requestDescriptor(...request),
    reportNoSource: (record, options) => images.reportNoSource(record, options),
    awaitSignature: (image, options) => explainUnsigned(deps.warnings, images.awaitSignature(image, options)),
    fetch: (wants, options) => fetcher.fetch(wants, options),
    runningStreams: () => fetcher.runningStreams(),
    originWaitMs: () => quota.originWaitMs(),
    originReadLimit: quota.limit,
    recipients: () => [...transfer.recipients(), ...waiters.list()],
    openOriginRead: (abortOptions) => quota.openOriginRead(abortOptions),
    originLimit: () => quota.status()?.limit.bytesPerSecond ?? Infinity,
    issueSetting: (change, abortOptions) => parts.settings.issue(change, abortOptions),
    publishSetting: (change) => parts.settings.publish(change),
    members,
    absentMembers: () =>
      [...client.roster().values()]
        .filter(({ peer }) => !client.members().has(peer) && !deps.isExpelled(peer))
        // Prefer the listed name, because a host can rejoin under a new name while its node is stopped.
        .map((member) => ({ ...member, host: deps.listedHosts.get(member.peer)?.name ?? member.host })),
    tracker: () => client.current(),
    dataAddresses: () => transfer.addresses(),
    dataFinding: () => probes?.finding(),
    holdings,
    drain: async (options) =>
      self.role === 'seeder'
        ? await drain.run({ ...options, ...untilClosed({}) })
        : { mayLeave: true, waitedMs: 0, unsafeSegments: 0, needers: [] },
    rates: parts.rates,
    setRates: parts.setRates,
    setSignedLimit: (limit) => quota.setSignedLimit(limit),
    setPaused: (isPaused) => quota.setPaused(isPaused),
    ban: parts.ban,
    disconnect(peer) {
      network.hangUp(peer);
      transfer.disconnect(peer);
    },
    unban: (peer) => network.unban(peer),
    stats() {
      const traffic = transfer.stats();
      return {
        tracker: client.current(),
        fetcher: fetcher.stats(),
        transfer: traffic,
        writeFailures: parts.sources.writeFailures(),
        quota: quota.status(),
        originEgressBytes: egressOf(traffic.sentBytes),
        originWaitMs: quota.originWaitMs(),
        scheduler: parts.scheduler.stats(),
        granting: parts.granting.status(),
        leaving: drain.status(),
      };
    },
    services: parts.opened,
    originBytes: () => quota.originBytes(),
    counters() {
      const { sentBytes, receivedBytes } = transfer.stats();
      return { sentBytes, receivedBytes, originEgressBytes: egressOf(sentBytes) };
    },
  };
}

/** Raises a warning in `quarry status` if the most recent image that needed a signature was not signed. */
async function explainUnsigned(warnings: Warnings, signing: Promise<void>): Promise<void> {
  try {
    await signing;
    warnings.set(UNSIGNED_TOPIC, undefined);
  } catch (error) {
    const message = `${messageOf(error)}, so this host read it from Glance and does not share it with peers. Run "quarry doctor" on the seeder`;
    const isUnsigned = isCodedError(error) && error.code === 'SWARM_NOT_SIGNED';
    if (isUnsigned && !USER_CAUSED_OBSTACLES.includes(error.details.obstacle))
      warnings.set(UNSIGNED_TOPIC, message, { forMs: UNSIGNED_WARNING_MS });
    throw error;
  }
}

/** Every host runs a tracker with all of its services, plus a client for each service. */
async function openParts(
  deps: SwarmDeps,
  handlers: OwnHandlers,
  dataProblem: () => Member['dataProblem'],
  lifecycle: Lifecycle,
) {
  const { config, self, network, signer, cache, catalog, admits, clock, random, logger } = deps;
  const base = { clock, random, logger };
  let rates = deps.rates;
  const limitOf = () => ({ bytesPerSecond: rates.originBytesPerSecond, reads: rates.originReads });
  const describe = () => {
    const addresses = { addresses: network.addresses().slice(0, 16), dataAddresses: transfer.addresses().slice(0, 4) };
    return {
      ...self,
      ...addresses,
      version,
      dataProblem: dataProblem(),
      passthroughReason: passthroughReasonOf(deps.warnings),
    };
  };
  const { savedMembers, saveMembers } = await openMemberFile(deps, lifecycle);
  const setHosts = (members: readonly Member[]): void => {
    const hosts = hostsByAddress(members);
    network.setHosts(hosts);
    transfer.setHosts(hosts);
  };
  const opened = openTracker({
    ...base,
    savedMembers,
    saveMembers(members) {
      saveMembers(members);
      setHosts(members);
    },
    network,
    self: describe,
    disconnectData: (peer) => transfer.disconnect(peer),
    isExpelled: deps.isExpelled,
    listedHosts: () => deps.listedHosts.values(),
    expectsPeers: config.network.bootstrap.length > 0,
  });
  lifecycle.onClose('the tracker', () => opened.close());
  const { tracker, client } = opened;

  const quota = createQuotaClient(client, base, { role: self.role, limit: limitOf() });
  lifecycle.onClose('the Glance read limit', () => quota.close());
  const isOtherZone = (peer: PeerId): boolean => (client.members().get(peer)?.zone || self.zone) !== self.zone;
  const keys = { identity: deps.identity, certificate: deps.certificate, cluster: deps.cluster };
  const transfer = await createTransfer(
    {
      ...base,
      ...keys,
      cache,
      network,
      admits,
      isOtherZone,
      quota: self.role === 'seeder' ? quota.sendQuota : undefined,
      onRecipient: () => handlers.onRecipient(),
    },
    { ...transferOptions(config.network), rates, linkBytesPerSecond: deps.linkBytesPerSecond },
  );
  lifecycle.onClose('the transfer service', () => transfer.close());
  setHosts(savedMembers);
  const ban = (peer: PeerId, reason: string): void => {
    handlers.onBanned(peer, reason);
    network.ban(peer, reason);
    transfer.disconnect(peer);
  };
  const sources = admittedTransfer(transfer, admits);
  const { observe } = deps;
  const fetcher = createFetcher(
    { clock, logger, client, network, transfer: sources, cache, ban, observe },
    { giveUpMs: config.limits.giveUpMs },
  );
  lifecycle.onClose('running downloads', () => fetcher.close());
  const imageDeps = { network, tracker: client, fetcher, cache, catalog, signer, ban };
  const images = createClusterImages({ ...base, ...imageDeps, trust: deps.trust });
  lifecycle.onClose('the cluster image service', () => images.close());
  const issuer = deps.clusterKey && { publicKey: signer.publicKey, authority: deps.clusterKey };
  const settingDeps = { cluster: deps.cluster, issuer, ownLimit: limitOf, saved: deps.savedSettings };
  const onSetting: OwnHandlers['onSetting'] = (setting) => handlers.onSetting(setting);
  const onPurges: OwnHandlers['onPurges'] = (purges) => handlers.onPurges(purges);
  const settings = createSettingsClient(client, { ...settingDeps, clock, logger, onSetting, onPurges });
  const calls = createPeerCalls({ network, client, clock });

  const scheduler = serveSegments(tracker, { network });
  const granting = serveQuota(tracker, { limit: quota.limit });
  serveImages(tracker);
  serveSettings(tracker, deps);
  const setRates = (changed: Partial<SwarmRates>): void => {
    rates = { ...rates, ...changed };
    transfer.setRates(rates);
    quota.setLimit(limitOf());
    settings.signLimit();
  };
  const clients = { client, quota, transfer, sources, fetcher, images, settings, calls };
  return { ...clients, opened, scheduler, granting, ban, rates: (): SwarmRates => rates, setRates };
}

function startProbes(
  deps: SwarmDeps,
  { transfer, opened, members }: Awaited<ReturnType<typeof openParts>> & { readonly members: () => Member[] },
  lifecycle: Lifecycle,
): DataProbes {
  const probes = createDataProbes({
    ...deps,
    transfer,
    hosts() {
      // If the network drops large packets, a long member list may never arrive either. Probe the known seeders in that
      // case, so that the host can still diagnose the problem.
      const known = members();
      return (known.length > 0 ? known : opened.knownSeeders()).filter(({ peer }) => deps.admits(peer));
    },
    onFinding(finding) {
      const text = finding && explainDataFinding(finding);
      deps.warnings.set(DATA_TOPIC, text && `${text.message}. ${text.advice}`);
    },
  });
  lifecycle.onClose('the data probes', () => probes.close());
  probes.start();
  return probes;
}

function transferOptions(network: Config['network']): TransferOptions {
  // If a relay or NAT remaps the control port, the external data port is unknown unless the operator configures it.
  const ports = network.listen.map((address) => tcpOf(address)?.port);
  const keepsPorts = network.announce.every((address) => ports.includes(tcpOf(address)?.port));
  const isAnnounced = keepsPorts || network.bulkAnnounce.length > 0;
  return { listen: network.bulkListen, announce: network.bulkAnnounce, isAnnounced };
}
