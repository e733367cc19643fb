import type { PackDescriptor, PackId, PeerId } from '@quarry/content';
import { shuffled } from '@quarry/runtime';
import type { Clock } from '@quarry/runtime';
import type { HaveNews } from '../inventory/have-table.ts';
import type { Inventory } from '../inventory/inventory.ts';
import type { Membership } from '../membership/membership.ts';
import { isSameZone } from '../membership/neighbours.ts';
import type { KnownOfPack, PackChange, Role } from '../scheduler/fetch-events.ts';
import { announceMs } from '../inventory/gossip-reports.ts';
import type { Scope } from '../scope.ts';
import { peersOf } from '../membership/lookup.ts';
import type { Fetcher } from './fetcher.ts';

export interface PeerNewsDeps extends Scope {
  readonly membership: Membership;
  readonly inventory: () => Inventory;
  readonly fetcher: () => Fetcher;
  readonly isBanned: (peer: PeerId) => boolean;
  readonly startedAtMs: () => number | undefined;
}

/**
 * Passes news about other nodes from membership and inventory to the fetcher: which are connected and near, which
 * pieces they have, and which they want.
 */
export interface PeerNews {
  ready(peer: PeerId, role: Role): void;
  lost(peer: PeerId): void;
  /** Members joined, left, or changed their records. */
  membersChanged(): void;
  /** A peer reported changes of these packs. */
  haves(peer: PeerId, news: readonly HaveNews[]): void;
  /** Other nodes want this pack now. Undefined: any pack may be affected. */
  wanters(pack?: PackId): void;
  knownOf(descriptor: PackDescriptor): KnownOfPack;
  /** Connects to a member that has announced the piece. */
  seek(pack: PackId, piece: number): void;
  /** Call this now and then: peers that were unreachable are tried again, and a node that has settled is announced. */
  refresh(): void;
}

/** An unreachable node does not count as a holder for this time. */
const UNREACHABLE_MS = 60_000;

export function createPeerNews(deps: PeerNewsDeps, options: { readonly zone: string }): PeerNews {
  const { clock, random, logger, membership, inventory, fetcher } = deps;
  const unreachableUntilMs = new Map<PeerId, number>();
  const census = createCensus(deps);
  let isZoned = false;

  /** Zones only count if there are several. */
  const isNear = (peer: PeerId): boolean =>
    membership.isZoned && isSameZone(options.zone, membership.find(peer)?.record.zone);
  /** Reachable nodes of this zone that fetch the pack. */
  const nearWanters = (pack: PackId): PeerId[] =>
    membership.isZoned
      ? [...inventory().seekers(pack)].filter((peer) => isNear(peer) && !unreachableUntilMs.has(peer))
      : [];
  /** A member that is not connected but could be, and is no seeder. Its pieces are available after dialling it. */
  const isElsewhere = (peer: PeerId): boolean =>
    !membership.ready().has(peer) &&
    !deps.isBanned(peer) &&
    membership.find(peer)?.record.role === 'node' &&
    (unreachableUntilMs.get(peer) ?? 0) <= clock.now();

  const reportJoined = (peer: PeerId, role: Role) =>
    fetcher().dispatch({ kind: 'peerJoined', peer, role, isNear: isNear(peer) });
  const reportHaves = (peer: PeerId, pack: PackId): void => {
    const descriptor = fetcher().wants(pack);
    if (!descriptor) return;
    if (membership.ready().get(peer) === 'node') {
      const masks = inventory().shown(peer, descriptor) ?? new Uint16Array(descriptor.pieceCount);
      fetcher().dispatch({ kind: 'peerHas', peer, pack, masks });
    } else reportElsewhereSoon(pack);
  };
  const reportWanters = (only?: PackId): void => {
    for (const pack of only === undefined ? fetcher().wanted() : [only]) {
      if (!fetcher().wants(pack)) continue;
      fetcher().dispatch({ kind: 'wanters', pack, members: inventory().wanters(pack), near: nearWanters(pack) });
    }
  };
  const reportElsewhere = (pack: PackId): void => {
    const descriptor = fetcher().wants(pack);
    if (descriptor)
      fetcher().dispatch({ kind: 'elsewhere', pack, masks: inventory().shownBy(descriptor, isElsewhere) });
  };
  /** Delayed, because it visits all holders of the pack, and they report often. */
  const reportElsewhereSoon = batched(clock, announceMs(0), reportElsewhere);
  /** `isNear` changes for all peers when the cluster gets a second zone, or loses it. */
  const reportZones = (): void => {
    if (isZoned === membership.isZoned) return;
    isZoned = membership.isZoned;
    for (const [peer, role] of membership.ready()) reportJoined(peer, role);
    reportWanters();
  };

  return {
    ready(peer, role) {
      unreachableUntilMs.delete(peer);
      reportJoined(peer, role);
      census.reportSeeders();
      if (role === 'seeder') return;
      for (const pack of fetcher().wanted()) {
        reportHaves(peer, pack);
        reportElsewhereSoon(pack);
      }
    },
    lost(peer) {
      // A lost neighbour may be alive, but its pieces do not count until it is seen again. Connections to other peers
      // are also closed when they are idle.
      if (membership.isNeighbour(peer)) unreachableUntilMs.set(peer, clock.now() + UNREACHABLE_MS);
      fetcher().dispatch({ kind: 'peerLeft', peer });
    },
    membersChanged() {
      census.reportMembers();
      census.reportSeeders();
      reportZones();
    },
    haves(peer, news) {
      const changes: PackChange[] = [];
      for (const { pack, before } of news) {
        const descriptor = fetcher().wants(pack);
        if (!descriptor) continue;
        fetcher().spreads(pack);
        const isDelta = before && membership.ready().get(peer) === 'node';
        if (isDelta) changes.push({ pack, pieces: inventory().changed(peer, descriptor, before) });
        else reportHaves(peer, pack);
      }
      if (changes.length > 0) fetcher().dispatch({ kind: 'peerChanged', peer, packs: changes });
    },
    wanters: reportWanters,
    knownOf: (descriptor) => ({
      shown: peersOf(membership, 'node').flatMap((peer) => {
        const masks = inventory().shown(peer, descriptor);
        return masks ? [{ peer, masks }] : [];
      }),
      elsewhere: inventory().shownBy(descriptor, isElsewhere),
      wanters: inventory().wanters(descriptor.id),
      nearWanters: nearWanters(descriptor.id),
    }),
    seek(pack, piece) {
      const descriptor = fetcher().wants(pack);
      const hasPiece = (peer: PeerId) => descriptor && (inventory().shown(peer, descriptor)?.[piece] ?? 0) !== 0;
      const [peer] = shuffled(inventory().holders(pack).filter(isElsewhere).filter(hasPiece), random);
      if (peer === undefined) return reportElsewhere(pack);
      membership.connect(peer, { signal: deps.closing }).catch((error: unknown) => {
        logger.debug('cannot reach a holder', { peer, pack, error: String(error) });
        unreachableUntilMs.set(peer, clock.now() + UNREACHABLE_MS);
        if (!deps.closing.aborted) for (const wanted of fetcher().wanted()) reportElsewhereSoon(wanted);
      });
    },
    refresh() {
      for (const [peer, untilMs] of unreachableUntilMs) if (untilMs <= clock.now()) unreachableUntilMs.delete(peer);
      census.refresh();
    },
  };
}

/** Reports the nodes and the number of seeders of the whole cluster to the fetcher. */
function createCensus({ clock, membership, fetcher, startedAtMs }: PeerNewsDeps) {
  let wasSettled = false;
  const reportMembers = (): void => {
    const members = [...membership.all()].flatMap(({ record }) => (record.role === 'node' ? [record.peer] : []));
    const newsMs = announceMs(members.length + 1);
    wasSettled = clock.now() - (startedAtMs() ?? Infinity) >= membership.settledMs;
    fetcher().dispatch({ kind: 'members', members, newsMs, isSettled: wasSettled });
  };
  const reportSeeders = (): void => {
    let count = 0;
    for (const { record } of membership.all()) if (record.role === 'seeder') count += 1;
    fetcher().dispatch({ kind: 'seeders', count });
  };
  const refresh = (): void => {
    if (!wasSettled) reportMembers();
  };
  return { reportMembers, reportSeeders, refresh };
}

/** Collects packs for `delayMs`, and then calls `work` once for each. */
function batched(clock: Clock, delayMs: number, work: (pack: PackId) => void): (pack: PackId) => void {
  const waiting = new Set<PackId>();
  const flush = (): void => {
    const packs = [...waiting];
    waiting.clear();
    for (const pack of packs) work(pack);
  };
  return (pack) => {
    if (waiting.size === 0) clock.after(delayMs, flush);
    waiting.add(pack);
  };
}
