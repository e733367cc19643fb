import type { PeerId } from '@quarry/content';
import type { BufferBankView, Clock } from '@quarry/runtime';
import type { Role } from './scheduler/fetch-events.ts';
import type { SchedulerLoad } from './scheduler/fetch-scheduler.ts';
import type { LedgerStatus } from './scheduler/ledger-events.ts';
import type { LeaveStatus, Drain } from './transfer/drain.ts';
import type { FetchView } from './transfer/running-fetches.ts';
import type { OriginBudgetStatus } from './budget/origin-budget-keeper.ts';
import type { TrafficView } from './transfer/accounts.ts';
import type { ClusterImages } from './images/cluster-images.ts';
import type { PackExchange } from './pack-exchange.ts';
import type { ImageFigures } from './images/image-news.ts';

/** The figures that the status and the metrics share. */
interface CommonFigures {
  /** The fetches of this node. */
  readonly scheduler: SchedulerLoad;
  /** Requests for pieces that are being served, and those that wait. */
  readonly serving: { readonly now: number; readonly queued: number };
  /** Only on a seeder: the pieces that it gave, and why it gave some of them again. */
  readonly seeding: LedgerStatus | undefined;
  /** Why this seeder has not stopped yet. Undefined: it does not want to stop. */
  readonly leaving: LeaveStatus | undefined;
  /** Undefined if there is no limit. */
  readonly originBudget: OriginBudgetStatus | undefined;
  readonly images: ImageFigures;
  readonly memory: SwarmMemory;
}

/** The status of a swarm, as plain data. */
export interface SwarmStatus extends CommonFigures {
  readonly [name: string]: unknown;
  readonly peerId: PeerId;
  readonly role: Role;
  /** Without this node. */
  readonly members: readonly MemberStatus[];
  /** Connected peers that have sent their record. */
  readonly peers: readonly PeerStatus[];
  readonly banned: readonly { readonly peer: PeerId; readonly reason: string }[];
  readonly fetches: readonly FetchView[];
  readonly bytes: Omit<TrafficView, 'peers'>;
  readonly rates: SwarmRates;
}

/** Buffers of pieces in flight. */
export interface SwarmMemory {
  readonly sending: BufferBankView;
  readonly receiving: BufferBankView;
}

/** The current limits. Infinity: none. */
export interface SwarmRates {
  readonly uploadBytesPerSecond: number;
  readonly downloadBytesPerSecond: number;
  /** For the whole cluster, from the configuration of this node. `originBudget` shows the one that counts. */
  readonly originBytesPerSecond: number;
  readonly originReads: number;
}

export interface MemberStatus {
  readonly peer: PeerId;
  readonly role: Role;
  readonly zone: string;
  /** Name of the host. Empty: unknown. */
  readonly host: string;
  readonly addresses: readonly string[];
  readonly expiresInMs: number;
  /**
   * Difference between the clocks of this node and the member, plus the time that its last announcement took. Normally
   * less than a second.
   */
  readonly clockAheadMs: number;
}

export interface PeerStatus {
  readonly peer: PeerId;
  readonly role: Role;
  /** Bytes of pieces on the network since the peer connected. */
  readonly sentBytes: number;
  readonly receivedBytes: number;
}

/** The figures for metrics. */
export interface SwarmFigures extends Omit<TrafficView, 'peers'>, CommonFigures {
  /** Including this node. */
  readonly members: number;
  readonly peers: number;
  readonly bannedPeers: number;
  /**
   * Bytes over the link of the image store: on a node those that it read from the origin, on a seeder those that it
   * sent. Counted with and without a limit.
   */
  readonly originEgressBytes: number;
}

/** Bytes on the network since the start. */
export interface SwarmCounters {
  readonly sentBytes: number;
  readonly receivedBytes: number;
  /** See SwarmFigures. */
  readonly originEgressBytes: number;
}

type ExchangeParts = Pick<
  PackExchange,
  'membership' | 'banned' | 'traffic' | 'fetcher' | 'servers' | 'origin' | 'receivingBuffers' | 'rates'
>;

export interface ViewedParts extends ExchangeParts {
  readonly self: PeerId;
  readonly role: Role;
  readonly clock: Clock;
  readonly images: ClusterImages;
  readonly drain: Drain;
}

/** Collects the status for people, and the figures for metrics, which are read every few seconds. */
export function createSwarmView(parts: ViewedParts): { status(): SwarmStatus; figures(): SwarmFigures } {
  const { clock, membership, banned, traffic, fetcher, servers, origin } = parts;
  const common = () => ({
    scheduler: fetcher.load(),
    serving: { now: servers.slots.serving, queued: servers.slots.queued },
    seeding: servers.seeding(),
    leaving: parts.drain.status(),
    originBudget: origin.budget.status(),
    images: parts.images.figures,
    memory: { sending: servers.buffers.view(), receiving: parts.receivingBuffers.view() },
  });
  return {
    figures() {
      const { peers: _, ...bytes } = traffic.view();
      return {
        members: membership.count,
        peers: membership.ready().size,
        bannedPeers: banned.size,
        ...bytes,
        ...common(),
        originEgressBytes: origin.budget.egressBytes,
      };
    },
    status() {
      const { peers: perPeer, ...bytes } = traffic.view();
      return {
        peerId: parts.self,
        role: parts.role,
        members: [...membership.all()].map(({ record, receivedAtMs, expiresAtMs }) => ({
          peer: record.peer,
          role: record.role,
          zone: record.zone,
          host: record.host,
          addresses: record.addresses,
          expiresInMs: Math.max(0, Math.round(expiresAtMs - clock.now())),
          clockAheadMs: Math.round(clock.wallMs() - (clock.now() - receivedAtMs) - record.sentAtMs),
        })),
        peers: [...membership.ready()].map(([peer, role]) => ({
          peer,
          role,
          sentBytes: perPeer.get(peer)?.sentBytes ?? 0,
          receivedBytes: perPeer.get(peer)?.receivedBytes ?? 0,
        })),
        banned: [...banned].map(([peer, reason]) => ({ peer, reason })),
        fetches: fetcher.fetches(),
        ...common(),
        bytes,
        rates: parts.rates(),
      };
    },
  };
}
