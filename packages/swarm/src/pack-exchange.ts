import type { PackId, PeerId } from '@quarry/content';
import { createBufferBank, createRateLimit } from '@quarry/runtime';
import type { BufferBank, RateLimit } from '@quarry/runtime';
import { createInventory } from './inventory/inventory.ts';
import type { Inventory } from './inventory/inventory.ts';
import { createPollBackoff } from './inventory/have-survey.ts';
import { createMemberGossip } from './membership/member-gossip.ts';
import type { MemberGossip } from './membership/member-gossip.ts';
import { createMembership } from './membership/membership.ts';
import type { Membership, MembershipEvents } from './membership/membership.ts';
import { isOtherZone } from './membership/neighbours.ts';
import type { SwarmHandlers, SwarmOptions } from './options.ts';
import { createOriginAccess } from './budget/origin-access.ts';
import type { OriginAccess } from './budget/origin-access.ts';
import type { SwarmDeps } from './quarry-swarm.ts';
import { createLinkPace } from './scheduler/link-pace.ts';
import { createServers } from './servers.ts';
import type { Servers } from './servers.ts';
import type { SwarmRates } from './swarm-status.ts';
import { createBlobFinder } from './transfer/find-blob.ts';
import type { BlobFinder } from './transfer/find-blob.ts';
import { createFetcher } from './transfer/fetcher.ts';
import type { Fetcher } from './transfer/fetcher.ts';
import { createHolderChecks } from './transfer/judge-answer.ts';
import type { HolderChecks } from './transfer/judge-answer.ts';
import { peersOf } from './membership/lookup.ts';
import type { LookupDeps, LookupWaiting } from './membership/lookup.ts';
import { createPeerNews } from './transfer/peer-news.ts';
import type { PeerNews } from './transfer/peer-news.ts';
import { createReceiving } from './transfer/pacing.ts';
import { createTrafficCounts } from './transfer/accounts.ts';
import type { TrafficCounts } from './transfer/accounts.ts';
import type { ManifestRights } from './images/tickets.ts';
import { createScope } from './scope.ts';
import type { Scope } from './scope.ts';

/** Exchanges packs with other members: tracks their packs, fetches what this node needs, and serves what it has. */
export interface PackExchange {
  start(rights: ManifestRights): void;
  stop(): void;
  readonly membership: Membership;
  readonly inventory: Inventory;
  readonly fetcher: Fetcher;
  readonly origin: OriginAccess;
  readonly servers: Servers;
  readonly receivingBuffers: BufferBank;
  readonly traffic: TrafficCounts;
  readonly checks: HolderChecks;
  /** Subscribers of this network only receive messages of members. */
  readonly lookups: LookupDeps & Scope;
  readonly blobs: BlobFinder;
  readonly banned: ReadonlyMap<PeerId, string>;
  readonly ban: (peer: PeerId, reason: string) => void;
  unban(peer: PeerId): void;
  rates(): SwarmRates;
  setRates(rates: Partial<SwarmRates>): void;
}

/** Silent peers are asked again after this time if no peer has a missing piece. Later at growing intervals. */
const POLL_MS = 5000;
/** Time that a new node waits for its first peer before it fetches. */
const SETTLE_MS = 1000;

export interface PackExchangeDeps extends SwarmDeps {
  /** Joins the signal of a lookup with the end of the swarm. */
  readonly waiting: (signal: AbortSignal | undefined) => LookupWaiting;
  readonly startedAtMs: () => number | undefined;
  /** A connected peer can be asked from now on. */
  readonly onReady: (peer: PeerId) => void;
  /** Aborts when the swarm closes. */
  readonly closing: AbortSignal;
}

export function createPackExchange(
  deps: PackExchangeDeps,
  options: SwarmOptions,
  handlers: SwarmHandlers,
): PackExchange {
  const { network, store, clock, closing } = deps;
  const membership = createMembership({ ...deps, trustsSeeder: (peer) => handlers.trustsSeeder(peer) }, options);
  const isMember = (peer: PeerId): boolean => membership.find(peer) !== undefined;
  const memberGossip = createMemberGossip({ network, clock, isMember });
  const traffic = createTrafficCounts({
    isOtherZone: (peer) => isOtherZone(options.zone, membership.find(peer)?.record.zone),
    now: () => clock.now(),
  });
  const origin = createOriginAccess(
    { ...deps, membership, limitFetcher: (allowance) => fetcher.dispatch({ kind: 'originAllowance', ...allowance }) },
    options,
  );
  const pace = createLinkPace(options);
  const servers = createServers({ ...deps, traffic, pace, originBudget: origin.budget }, options);
  // Separate from the servers' memory. Otherwise two nodes that send to each other could both fail to receive.
  const receivingBuffers = createBufferBank({ clock }, { maxBytes: options.memoryBytes / 2 });
  const downloadLimit = createRateLimit(clock, options.downloadBytesPerSecond);

  const banned = new Map<PeerId, string>();
  const ban = (peer: PeerId, reason: string): void => {
    if (banned.has(peer)) return;
    banned.set(peer, reason);
    handlers.onBanned(peer, reason); // before the address of the peer is forgotten
    network.ban(peer, reason);
    membership.forget(peer);
    inventory.drop(peer);
  };
  const scope = createScope({ ...deps, network: memberGossip.network }, closing);
  const news = createPeerNews(
    {
      ...deps,
      ...scope,
      membership,
      inventory: () => inventory,
      fetcher: () => fetcher,
      isBanned: (peer) => banned.has(peer),
    },
    options,
  );
  const inventory = createInventory(
    {
      ...scope,
      store,
      members: () => membership.count,
      pace,
      holders: (pack, piece) => fetcher.holders(pack, piece),
      isWanted: (pack) => fetcher.wants(pack) !== undefined,
      ban,
      onHaves: (peer, changed) => news.haves(peer, changed),
      onWants: (pack) => news.wanters(pack),
    },
    options,
  );
  const lookups: LookupDeps & Scope = {
    ...scope,
    ready: () => membership.ready(),
    connect: (peer, waiting) => membership.connect(peer, waiting),
    ban,
  };
  const holders = (pack: PackId): PeerId[] => inventory.holders(pack);
  const blobs = createBlobFinder({ lookups, store, holders, waiting: deps.waiting }, options);

  const search = createHaveSearch({ ...deps, ...scope, membership, inventory, news, fetcher: () => fetcher });
  const fetcher = createFetcher(
    {
      ...deps,
      traffic,
      receiving: createReceiving({ bank: receivingBuffers, limit: downloadLimit, clock }),
      linkPace: pace,
      getDescriptor: (pack, signal) => blobs.getDescriptor(pack, signal),
      wantsChanged: (added, signal) => search.wantsChanged(added, signal),
      knownOf: (descriptor) => news.knownOf(descriptor),
      originDemand: (wantsReads, heldReads) => origin.reads.fetcherDemand(wantsReads, heldReads),
      pace: (bytes, waitingFor) => origin.budget.take(bytes, waitingFor),
      ban,
      distrusted: () => [...banned.keys()],
      seek: (pack, piece) => news.seek(pack, piece),
    },
    options,
  );
  const checks = createHolderChecks({ ...deps, ban });

  const parts = { news, origin, servers, inventory, traffic };
  return {
    ...parts,
    membership,
    fetcher,
    receivingBuffers,
    checks,
    lookups,
    blobs,
    banned,
    ban,
    unban(peer) {
      banned.delete(peer);
      network.unban(peer);
    },
    start(rights) {
      const isConnected = (peer: PeerId): boolean => membership.ready().has(peer);
      servers.start({ rights, fetcher, checks, isConnected, onPacksAsked: handlers.onPacksAsked });
      fetcher.dispatch({ kind: 'rates', downloadBytesPerSecond: downloadLimit.bytesPerSecond });
      origin.budget.start();
      inventory.start();
      membership.start(memberEvents({ ...parts, search, memberGossip, onReady: deps.onReady }));
      search.start();
    },
    stop() {
      fetcher.close();
      origin.budget.stop();
      servers.stop();
      checks.stop();
    },
    ...createRateControl({ servers, fetcher, origin, downloadLimit }, options),
  };
}

/** Asks connected nodes which wanted packs they have: before a fetch, and again while no peer has a missing piece. */
function createHaveSearch(
  deps: Scope & {
    readonly membership: Membership;
    readonly inventory: Inventory;
    readonly news: PeerNews;
    readonly fetcher: () => Fetcher;
    readonly startedAtMs: () => number | undefined;
  },
) {
  const { clock, membership, inventory, news, fetcher } = deps;
  const backoff = createPollBackoff({ firstMs: POLL_MS });
  const askForWanted = (peers: readonly PeerId[]): void => {
    inventory.ask([...fetcher().wanted()], peers, deps.closing).catch(() => {});
  };
  const start = (): void => {
    if (backoff.isDue(fetcher().load().unmetPieces > 0, clock.now()))
      askForWanted(peersOf(membership, 'node').filter((peer) => inventory.isSilent(peer, POLL_MS)));
    news.refresh();
    clock.after(POLL_MS, start);
  };
  return {
    askForWanted,
    /** Delays a fetch until peers have reported their pieces. Otherwise the seeder would get all requests. */
    async wantsChanged(added: readonly PackId[], signal: AbortSignal | undefined): Promise<void> {
      inventory.setWants(fetcher().wanted());
      if (added.length === 0) return;
      const settledAtMs = (deps.startedAtMs() ?? 0) + SETTLE_MS;
      while (membership.ready().size === 0 && clock.now() < settledAtMs)
        await clock.sleep(Math.min(20, settledAtMs - clock.now()), { signal });
      await inventory.ask(added, peersOf(membership, 'node'), signal);
    },
    start,
  };
}

/** Passes membership events to the parts of the exchange. */
function memberEvents(
  parts: Pick<PackExchange, 'origin' | 'servers' | 'inventory' | 'traffic'> & {
    readonly news: PeerNews;
    readonly memberGossip: MemberGossip;
    readonly search: ReturnType<typeof createHaveSearch>;
    readonly onReady: (peer: PeerId) => void;
  },
): MembershipEvents {
  const { news, origin, servers, inventory, traffic, memberGossip, search, onReady } = parts;
  return {
    peerReady(peer, role) {
      news.ready(peer, role);
      onReady(peer);
      if (role === 'seeder') origin.budget.membersChanged();
      else search.askForWanted([peer]);
    },
    peerLost(peer) {
      news.lost(peer);
      origin.budget.membersChanged();
      servers.peerLost(peer);
      inventory.disconnected(peer);
      traffic.forget(peer);
    },
    memberGone(peer, saidGoodbye) {
      inventory.drop(peer);
      if (saidGoodbye) origin.budget.memberSaidGoodbye(peer);
    },
    membersChanged() {
      origin.budget.membersChanged();
      news.membersChanged();
      memberGossip.membersChanged();
    },
    newcomer: () => inventory.newcomer(),
    lastUsedMs: (peer) => Math.max(traffic.lastUsedMs(peer) ?? -Infinity, origin.budget.lastUsedMs(peer) ?? -Infinity),
  };
}

/** Passes changed limits to the parts that enforce them. */
function createRateControl(
  parts: Pick<PackExchange, 'servers' | 'fetcher' | 'origin'> & { readonly downloadLimit: RateLimit },
  { downloadBytesPerSecond, originBytesPerSecond, originReads }: SwarmRates,
): Pick<PackExchange, 'rates' | 'setRates'> {
  const { servers, fetcher, origin, downloadLimit } = parts;
  let rates = { downloadBytesPerSecond, originBytesPerSecond, originReads };
  return {
    rates: () => ({ ...rates, uploadBytesPerSecond: servers.pacer.bytesPerSecond }),
    setRates({ uploadBytesPerSecond, ...others }) {
      if (uploadBytesPerSecond !== undefined) servers.pacer.setRate(uploadBytesPerSecond);
      rates = { ...rates, ...others };
      downloadLimit.setRate(rates.downloadBytesPerSecond);
      fetcher.dispatch({ kind: 'rates', downloadBytesPerSecond: rates.downloadBytesPerSecond });
      origin.budget.setBudget({ bytesPerSecond: rates.originBytesPerSecond, reads: rates.originReads });
    },
  };
}
