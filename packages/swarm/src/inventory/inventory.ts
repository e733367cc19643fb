import type { PackDescriptor, PackId, PackStore, PeerId } from '@quarry/content';
import type { Request } from '../ports/network.ts';
import { decodeHavesMessage } from '../protocol/haves-message.ts';
import type { HavesMessage } from '../protocol/haves-message.ts';
import { decodeGetHaves, encodeHavesAnswer, encodeHavesExchange } from '../protocol/get-haves.ts';
import type { HavesAnswer } from '../protocol/get-haves.ts';
import { changedPieces, emptyPieceSet, isEmptyPieceSet, masksFrom, pieceSetOf } from '../protocol/piece-set.ts';
import type { PieceSet } from '../protocol/piece-set.ts';
import { subscribeTo } from '../protocol/message.ts';
import { protocolLimits, protocols, topics } from '../protocol/protocols.ts';
import type { PieceMask, Role } from '../scheduler/fetch-events.ts';
import type { LinkPace } from '../scheduler/link-pace.ts';
import { masksOf, shapeFor } from '../scheduler/piece-masks.ts';
import type { PieceMasks } from '../scheduler/piece-masks.ts';
import type { Scope } from '../scope.ts';
import { createDirectReports } from './direct-reports.ts';
import { createGossipReports } from './gossip-reports.ts';
import { createHaveTable } from './have-table.ts';
import type { HaveNews } from './have-table.ts';
import { askForHaves } from './have-survey.ts';

export interface InventoryDeps extends Scope {
  readonly store: PackStore;
  readonly members: () => number;
  readonly pace: LinkPace;
  /** Number of connected peers that have the piece. Infinity if it does not matter. */
  readonly holders: (pack: PackId, piece: number) => number;
  /** Whether a fetch of this node needs the pack now. */
  readonly isWanted: (pack: PackId) => boolean;
  readonly ban: (peer: PeerId, reason: string) => void;
  /** Called when a peer reports changes of these packs. */
  readonly onHaves: (peer: PeerId, news: readonly HaveNews[]) => void;
  /** Called when a peer wants other packs than before. `pack`: only this one is affected. */
  readonly onWants: (pack?: PackId) => void;
}

/** A node's report expires after this number of missed complete reports. */
const MISSED_REPORTS = 3;
/** Maximum number of packs to remember per node. */
const MAX_PACKS_PER_PEER = 8192;

/** Reports the packs of this node, and stores the reports of other nodes. */
export interface Inventory {
  start(): void;
  setWants(packs: Iterable<PackId>): void;
  /** Reports changes to unconnected nodes now. Otherwise they wait for several seconds. */
  reportNow(): void;
  /** Asks connected nodes which of these packs they have. Resolves when all have answered, or after 200 ms. */
  ask(packs: readonly PackId[], peers: readonly PeerId[], signal?: AbortSignal): Promise<void>;
  /** Whether a connected peer sent no report for this time. It may have lost the subscription. */
  isSilent(peer: PeerId, forMs: number): boolean;
  /** Chunks that a peer reported for a pack. Undefined: no report. */
  shown(peer: PeerId, descriptor: PackDescriptor): PieceMasks | undefined;
  /** Chunks that changed since an earlier report. */
  changed(peer: PeerId, descriptor: PackDescriptor, before: PieceSet): PieceMask[];
  /** Complete pieces that the selected nodes have together. */
  shownBy(descriptor: PackDescriptor, counts: (peer: PeerId) => boolean): PieceMasks;
  holders(pack: PackId): PeerId[];
  /** Nodes that announced by gossip that they fetch the pack. */
  wanters(pack: PackId): PeerId[];
  /** Like `wanters`, with connected nodes that asked for the pack. Those are known at once. */
  seekers(pack: PackId): ReadonlySet<PeerId>;
  /** The peer disconnected, and gets no reports any more. */
  disconnected(peer: PeerId): void;
  /** A new node joined that has no reports yet. */
  newcomer(): void;
  drop(peer: PeerId): void;
}

export function createInventory(deps: InventoryDeps, options: { readonly role: Role }): Inventory {
  const { network, store, clock } = deps;
  const table = createHaveTable({ maxPacksPerPeer: MAX_PACKS_PER_PEER });
  /** Packs that this node must not serve or mention, not even when they are deleted. */
  const closed = new Set<PackId>();
  const isClosed = (pack: PackId): boolean => {
    if (store.access(pack)?.kind === 'closed') closed.add(pack);
    return closed.has(pack);
  };
  const read = (pack: PackId): PieceSet => {
    const present = isClosed(pack) ? undefined : store.present(pack);
    return present ? pieceSetOf(masksOf(present), shapeFor(present.chunkCount)) : emptyPieceSet;
  };
  /** Time of the last report of each connected peer. */
  const reportedAtMs = new Map<PeerId, number>();
  const gossip = createGossipReports({
    ...deps,
    read,
    isClosed,
    onComplete({ minMs, maxMs }) {
      const old = table.expire(clock.now(), { knownMs: MISSED_REPORTS * maxMs, emptyMs: MISSED_REPORTS * minMs });
      for (const { peer, pack } of old) deps.onHaves(peer, [{ pack, before: undefined }]);
    },
  });
  const direct = createDirectReports(
    {
      ...deps,
      read,
      nextSequence: () => gossip.nextSequence(),
      onListeners: (pack) => deps.onWants(pack),
      onNews: (peer, news) => receiveDirect(peer, news),
    },
    { maxPacksPerPeer: MAX_PACKS_PER_PEER },
  );

  const changed = (pack: PackId, piece: number): void => {
    if (isClosed(pack)) return;
    direct.changed(pack, deps.pace.reportDelay(deps.holders(pack, piece)));
    gossip.changed(pack, deps.isWanted(pack));
  };

  const receive = (peer: PeerId, message: HavesMessage): void => {
    const news = table.update(peer, message, clock.now());
    if (news.length > 0) deps.onHaves(peer, news);
    if (message.wants) deps.onWants();
    const isConnected = (other: PeerId): boolean => network.peers().includes(other);
    for (let most = table.tooMuch(isConnected); most !== undefined; most = table.tooMuch(isConnected)) drop(most);
  };
  const drop = (peer: PeerId): void => {
    const packs = table.drop(peer);
    const news = packs.map((pack): HaveNews => ({ pack, before: undefined }));
    if (news.length > 0) deps.onHaves(peer, news);
  };
  /** Handles a direct report. */
  const receiveDirect = (peer: PeerId, { sequence, packs }: HavesAnswer): void => {
    reportedAtMs.set(peer, clock.now());
    receive(peer, { sequence, packs, wants: undefined });
  };
  /** Handles changes from a connected peer. Returns the packs that this node no longer wants. */
  const takeNews = (peer: PeerId, bytes: Uint8Array): PackId[] => {
    const message = decodeHavesMessage(bytes);
    receiveDirect(peer, message);
    return message.packs.map(({ pack }) => pack).filter((pack) => !deps.isWanted(pack));
  };
  const onAnswer = (peer: PeerId, { sequence, packs }: HavesAnswer): void =>
    receive(peer, { sequence, packs, wants: undefined });
  const answerHaves = async ({ peer, bytes }: Request): Promise<Uint8Array> => {
    const asked = decodeGetHaves(bytes);
    if (options.role === 'node') direct.subscribe(peer, asked);
    const packs = asked.map((pack) => ({ pack, set: read(pack) })).filter(({ set }) => !isEmptyPieceSet(set));
    return encodeHavesAnswer({ sequence: gossip.sequence, packs });
  };

  return {
    start() {
      for (const { pack } of store.inventory()) isClosed(pack);
      network.handle(protocols.haves, { maxRequestBytes: protocolLimits.maxGetHavesPacks * 32 + 8 }, answerHaves);
      network.handle(
        protocols.exchangeHaves,
        { maxRequestBytes: protocolLimits.maxHavesBytes },
        async ({ peer, bytes }) => encodeHavesExchange({ unwanted: takeNews(peer, bytes), ...direct.take(peer) }),
      );
      deps.onClose(store.onPresent(changed));
      deps.onClose(store.onAbsent((pack) => changed(pack, 0)));
      if (options.role === 'seeder') return;
      subscribeTo(network, topics.haves, decodeHavesMessage, {
        onMessage: (message, author) => receive(author, message),
      });
      gossip.start();
    },
    setWants: (packs) => gossip.setWants([...packs].filter((pack) => !isClosed(pack))),
    reportNow: () => gossip.reportNow(),
    ask: (packs, peers, signal) => askForHaves({ ...deps, onAnswer }, packs, peers, signal),
    shown(peer, descriptor) {
      const set = table.find(peer, descriptor.id);
      return set && masksFrom(set, descriptor);
    },
    changed: (peer, descriptor, before) =>
      changedPieces(before, table.find(peer, descriptor.id) ?? emptyPieceSet, descriptor),
    shownBy: (descriptor, counts) => masksFrom(table.wholePieces(descriptor.id, counts), descriptor),
    holders: (pack) => [...table.holders(pack)].map(([peer]) => peer),
    wanters: (pack) => table.wanters(pack),
    seekers: (pack) => new Set([...table.wanters(pack), ...direct.listeners(pack)]),
    isSilent: (peer, forMs) => clock.now() - (reportedAtMs.get(peer) ?? -Infinity) >= forMs,
    newcomer: () => gossip.newcomer(),
    disconnected(peer) {
      direct.drop(peer);
      reportedAtMs.delete(peer);
    },
    drop,
  };
}
