import type { PackId } from '@quarry/content';
import { createBufferBank, createRateLimit } from '@quarry/runtime';
import type { BufferBank, Clock } from '@quarry/runtime';
import { createInventory } from './inventory/inventory.ts';
import type { Inventory } from './inventory/inventory.ts';
import { createLookAgain } from './inventory/have-survey.ts';
import { createMemberGossip } from './membership/member-gossip.ts';
import type { MemberGossip } from './membership/member-gossip.ts';
import { createMembership } from './membership/membership.ts';
import type { Membership, MembershipEvents } from './membership/membership.ts';
import { isOtherZone } from './membership/neighbours.ts';
import type { SwarmHandlers, SwarmOptions } from './options.ts';
import { createOriginAccess } from './budget/origin-access.ts';
import type { OriginAccess } from './budget/origin-access.ts';
import type { Network, PeerId } from './ports/network.ts';
import type { SwarmDeps } from './quarry-swarm.ts';
import { createLinkPace } from './scheduler/link-pace.ts';
import { createServers } from './servers.ts';
import type { ServedParts, Servers } from './servers.ts';
import type { SwarmRates } from './swarm-status.ts';
import { createBlobFinder } from './transfer/find-blob.ts';
import type { BlobFinder } from './transfer/find-blob.ts';
import { createFetcher } from './transfer/fetcher.ts';
import type { Fetcher } from './transfer/fetcher.ts';
import { createHolderChecks } from './transfer/judge-answer.ts';
import type { HolderChecks } from './transfer/judge-answer.ts';
import { peersOf } from './membership/lookup.ts';
import type { LookupDeps } from './membership/lookup.ts';
import { createPeerNews } from './transfer/peer-news.ts';
import type { PeerNews } from './transfer/peer-news.ts';
import { createReceiving } from './transfer/pacing.ts';
import { createTrafficCounts } from './transfer/accounts.ts';
import type { TrafficCounts } from './transfer/accounts.ts';

/** Exchanges packs with the other members: knows who has what, fetches what this node needs, and serves what it has. */
export interface PackExchange {
  start(serving: Pick<ServedParts, 'images'>): void;
  stop(): void;
  /** Announces that this node leaves. */
  leave(): Promise<void>;
  /** A network whose subscribers only receive messages of members. */
  readonly memberNetwork: Network;
  readonly membership: Membership;
  readonly inventory: Inventory;
  readonly fetcher: Fetcher;
  readonly origin: OriginAccess;
  readonly servers: Servers;
  readonly receivingBuffers: BufferBank;
  readonly traffic: TrafficCounts;
  readonly checks: HolderChecks;
  readonly lookups: LookupDeps;
  readonly blobs: BlobFinder;
  /** Connected peers that are no seeders. */
  nodes(): readonly PeerId[];
  /** Connected peers that are seeders. */
  seeders(): readonly PeerId[];
  readonly banned: ReadonlyMap<PeerId, string>;
  readonly ban: (peer: PeerId, reason: string) => void;
  unban(peer: PeerId): void;
  rates(): SwarmRates;
  setRates(rates: Partial<SwarmRates>): void;
}

/** Silent peers are asked again after this time if no peer has a missing piece. Later at growing intervals. */
const LOOK_AGAIN_MS = 5000;
/** Time that a new node waits for its first peer before it fetches. */
const SETTLE_MS = 1000;

export function createPackExchange(
  deps: SwarmDeps & {
    /** Joins the signal of a lookup with the end of the swarm. */
    readonly waiting: (signal: AbortSignal | undefined) => { readonly timeoutMs: number; readonly signal: AbortSignal };
    readonly startedAtMs: () => number | undefined;
    /** A connected peer can be asked from now on. */
    readonly onReady: (peer: PeerId) => void;
    /** Aborts when the swarm closes. */
    readonly closing: AbortSignal;
  },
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
    { ...deps, membership, tellFetcher: (allowance) => fetcher.dispatch({ kind: 'originAllowance', ...allowance }) },
    options,
  );
  const pace = createLinkPace(options);
  const servers = createServers({ ...deps, traffic, pace, originBudget: origin.budget }, options);
  // Not shared with the servers: otherwise two nodes that send to each other could both run out of memory for receiving.
  const receivingBuffers = createBufferBank({ clock }, { maxBytes: options.memoryBytes / 2 });
  const downloadLimit = createRateLimit(clock, options.downloadBytesPerSecond);

  const { banned, ban, unban } = createBans(network, (peer, reason) => {
    handlers.onBanned(peer, reason); // before the address of the peer is forgotten
    network.ban(peer, reason);
    membership.forget(peer);
    inventory.drop(peer);
  });
  const news = createPeerNews(
    {
      ...deps,
      membership,
      inventory: () => inventory,
      fetcher: () => fetcher,
      isBanned: (peer) => banned.has(peer),
      signal: closing,
    },
    options,
  );
  const inventory = createInventory(
    {
      ...deps,
      network: memberGossip.network,
      members: () => membership.count,
      pace,
      holders: (pack, piece) => fetcher.holders(pack, piece),
      isWanted: (pack) => fetcher.wants(pack) !== undefined,
      ban,
      onHaves: (peer, changed) => news.haves(peer, changed),
      onWants: (changed) => {
        for (const pack of changed === undefined ? fetcher.wanted() : [changed]) news.wanters(pack);
      },
    },
    options,
  );
  const lookups: LookupDeps = {
    ...deps,
    ready: () => membership.ready(),
    connect: (peer, waiting) => membership.connect(peer, waiting),
    ban,
  };
  const holders = (pack: PackId): PeerId[] => inventory.holders(pack);
  const blobs = createBlobFinder({ lookups, store, holders, waiting: deps.waiting }, options);

  const search = createHaveSearch({ ...deps, membership, inventory, news, fetcher: () => fetcher });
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

  const rates = createRates(options, ({ downloadBytesPerSecond, originBytesPerSecond, originReads }) => {
    downloadLimit.setRate(downloadBytesPerSecond);
    fetcher.dispatch({ kind: 'rates', downloadBytesPerSecond });
    origin.budget.setBudget({ bytesPerSecond: originBytesPerSecond, reads: originReads });
  });

  const parts = { news, origin, servers, inventory, traffic };
  return {
    ...parts,
    memberNetwork: memberGossip.network,
    membership,
    fetcher,
    receivingBuffers,
    checks,
    lookups,
    blobs,
    nodes: () => news.nodes(),
    seeders: () => peersOf(lookups, 'seeder'),
    banned,
    ban,
    unban,
    start({ images }) {
      const isConnected = (peer: PeerId): boolean => membership.ready().has(peer);
      servers.start({ images, fetcher, checks, isConnected, onPacksAsked: handlers.onPacksAsked });
      fetcher.dispatch({ kind: 'rates', downloadBytesPerSecond: rates.now().downloadBytesPerSecond });
      origin.budget.start();
      inventory.start();
      membership.start(
        memberEvents({ ...parts, askForWanted: search.askForWanted, memberGossip, onReady: deps.onReady }),
      );
      search.start();
    },
    stop() {
      search.stop();
      news.stop();
      fetcher.close();
      origin.budget.stop();
      inventory.stop();
      servers.stop();
      checks.stop();
    },
    leave: () => membership.stop(),
    rates: () => ({ ...rates.now(), uploadBytesPerSecond: servers.pacer.bytesPerSecond }),
    setRates({ uploadBytesPerSecond, ...others }) {
      if (uploadBytesPerSecond !== undefined) servers.pacer.setRate(uploadBytesPerSecond);
      rates.set(others);
    },
  };
}

/** Asks connected nodes which wanted packs they have: before a fetch, and again while no peer has a missing piece. */
function createHaveSearch(deps: {
  readonly clock: Clock;
  readonly membership: Membership;
  readonly inventory: Inventory;
  readonly news: PeerNews;
  readonly fetcher: () => Fetcher;
  readonly startedAtMs: () => number | undefined;
  readonly closing: AbortSignal;
}) {
  const { clock, membership, inventory, news, fetcher } = deps;
  const look = createLookAgain({ firstMs: LOOK_AGAIN_MS });
  let cancel = (): void => {};
  const askForWanted = (peers: readonly PeerId[]): void => {
    inventory.ask([...fetcher().wanted()], peers, deps.closing).catch(() => {});
  };
  const start = (): void => {
    if (look.isDue(fetcher().load().unmetPieces > 0, clock.now()))
      askForWanted(news.nodes().filter((peer) => inventory.isSilent(peer, LOOK_AGAIN_MS)));
    news.refresh();
    cancel = clock.after(LOOK_AGAIN_MS, start);
  };
  return {
    askForWanted,
    /** Delays a fetch until peers have reported what they have. Otherwise it would request everything from the seeder. */
    async wantsChanged(added: readonly PackId[], signal: AbortSignal | undefined): Promise<void> {
      inventory.setWants(fetcher().wanted());
      if (added.length === 0) return;
      const settledAtMs = (deps.startedAtMs() ?? 0) + SETTLE_MS;
      while (membership.ready().size === 0 && clock.now() < settledAtMs)
        await clock.sleep(Math.min(20, settledAtMs - clock.now()), { signal });
      await inventory.ask(added, news.nodes(), signal);
    },
    start,
    stop: () => cancel(),
  };
}

/** Tells the parts of the exchange what happens to members. */
function memberEvents(
  parts: Pick<PackExchange, 'origin' | 'servers' | 'inventory' | 'traffic'> & {
    readonly news: PeerNews;
    readonly memberGossip: MemberGossip;
    readonly askForWanted: (peers: readonly PeerId[]) => void;
    readonly onReady: (peer: PeerId) => void;
  },
): MembershipEvents {
  const { news, origin, servers, inventory, traffic, memberGossip, askForWanted, onReady } = parts;
  return {
    peerReady(peer, role) {
      news.ready(peer, role);
      onReady(peer);
      if (role === 'seeder') origin.budget.membersChanged();
      else askForWanted([peer]);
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

/** The banned peers and the reasons. `onBan` is called once for each. */
function createBans(network: Network, onBan: (peer: PeerId, reason: string) => void) {
  const banned = new Map<PeerId, string>();
  return {
    banned,
    ban: (peer: PeerId, reason: string): void => {
      if (banned.has(peer)) return;
      banned.set(peer, reason);
      onBan(peer, reason);
    },
    unban: (peer: PeerId): void => {
      banned.delete(peer);
      network.unban(peer);
    },
  };
}

type OtherRates = Omit<SwarmRates, 'uploadBytesPerSecond'>;

/** The limits except that of uploads. `onChange` is called with all of them. */
function createRates(
  { downloadBytesPerSecond, originBytesPerSecond, originReads }: OtherRates,
  onChange: (rates: OtherRates) => void,
) {
  let rates: OtherRates = { downloadBytesPerSecond, originBytesPerSecond, originReads };
  return {
    now: (): OtherRates => rates,
    set(next: Partial<OtherRates>): void {
      rates = { ...rates, ...next };
      onChange(rates);
    },
  };
}
