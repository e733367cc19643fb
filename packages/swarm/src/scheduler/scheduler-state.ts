import type { PackId, PeerId } from '@quarry/content';
import type { Random } from '@quarry/runtime';
import { unlimitedAllowance } from './fetch-events.ts';
import type { OriginAllowance, FetchAction, FetchEvent, FetchWant } from './fetch-events.ts';
import type { SourceComparison } from './compare-sources.ts';
import type { CrossingState } from './plan-crossings.ts';
import { createFlightTable } from './flight.ts';
import type { FlightTable } from './flight.ts';
import type { LeaseState } from './lease-turns.ts';
import { createSmoothed } from './link-pace.ts';
import type { LinkPace, Smoothed } from './link-pace.ts';
import type { PieceMasks } from './piece-masks.ts';
import type { SchedulerOptions } from './scheduler-options.ts';
import type { SchedulerPeer } from './scheduler-peer.ts';
import type { AskPatience } from './standing-asks.ts';
import type { PackTotals, WantedPack } from './wanted-pack.ts';

export interface FetchState {
  readonly fetch: number;
  readonly giveUpMs: number;
  /** The chunks that it still waits for, per pack. */
  readonly needs: Map<WantedPack, PieceMasks>;
  readonly wants: readonly FetchWant[];
  missingChunks: number;
  progressAtMs: number;
}

export interface PackState {
  readonly wanted: WantedPack;
  crossing: CrossingState | undefined;
  readonly fetches: Set<FetchState>;
  readonly lease: LeaseState;
  /** Time of the last progress: data, or an announcement. */
  progressAtMs: number;
  /** Time at which a fetch last began to want the pack, or chunks of it became present. */
  changedAtMs: number;
  /** Whether a seeder has given this node some of the pack. */
  hasGift: boolean;
}

/** The state of a node's fetch scheduler. Each module beside this one implements one rule. */
export interface SchedulerState {
  readonly self: PeerId;
  readonly random: Random;
  readonly pace: LinkPace;
  readonly options: SchedulerOptions;
  nowMs: number;
  /** The actions of the current event. */
  actions: FetchAction[];
  readonly packs: Map<PackId, PackState>;
  readonly sources: SourceComparison;
  readonly totals: PackTotals;
  readonly peers: Map<PeerId, SchedulerPeer>;
  /** The connected peers that are seeders. */
  readonly seeders: Set<SchedulerPeer>;
  /** Connected peers that are parked. */
  readonly parked: Set<SchedulerPeer>;
  /** Disconnected peers with bad credit. They get it back when they return. */
  readonly formerPeers: Map<PeerId, SchedulerPeer>;
  readonly fetches: Map<number, FetchState>;
  readonly flights: FlightTable;
  readonly pieceTimeMs: Smoothed;
  readonly gapMs: Smoothed;
  /** The gaps in the answers of seeders. */
  readonly askGapMs: Smoothed;
  readonly patience: AskPatience;
  nextRequest: number;
  /** Number of other nodes that are known so far. */
  memberCount: number;
  /** Announcements that arrived while the window was full. */
  readonly news: Extract<FetchEvent, { readonly kind: 'peerChanged' }>[];
  /** Time at which a peer last delivered data. */
  cameAtMs: number;
  /** Earliest time at which a fetch can fail. */
  giveUpAtMs: number;
  /** The last result of `wakeAtMs`. Infinity: no tick is needed. Undefined if something has changed since. */
  wakeAtMs: number | undefined;
  /** The state in which the window was last filled, and the time at which to try again if nothing changes. */
  filled: { readonly flights: number; readonly gains: number; readonly untilMs: number };
  /** No request, read or ask can be late before this time. */
  watchAtMs: number;
  /** Download limit. Infinity: none. */
  downloadBytesPerSecond: number;
  readonly lease: {
    notBeforeMs: number;
    replanNotBeforeMs: number;
    /** Time between two pieces of a run, here or on other nodes. */
    readonly gapMs: Smoothed;
    /** Members that read their own runs: the time of their last new piece, and its position in the common order. */
    readonly readers: Map<PeerId, { readonly shownAtMs: number; readonly position: number }>;
    /** Time at which another member last announced a new piece. -Infinity: never. */
    lastShownMs: number;
    pauseMs: number;
    allowance: OriginAllowance;
    /** This node would read from the origin if its share of the budget allowed it. */
    wantsMore: boolean;
    /** The last reported demand. */
    reported: { readonly wantsReads: number; readonly heldReads: number };
    knownSeeders: number;
    /** Empty while this node may not know all members yet. */
    members: readonly PeerId[];
    newsMs: number;
  };
  seekNotBeforeMs: number;
  readonly zone: {
    /** For each zone mate, when it last announced a piece that it was first to fetch. */
    readonly aliveAtMs: Map<PeerId, number>;
    /** Time that pieces from other zones take. */
    readonly pieceTimeMs: Smoothed;
    /** Time since which the window has had room. Undefined if it is full. */
    roomSinceMs: number | undefined;
  };
}

export function createSchedulerState(
  deps: { readonly self: PeerId; readonly random: Random; readonly pace: LinkPace },
  options: SchedulerOptions,
): SchedulerState {
  return {
    self: deps.self,
    random: deps.random,
    pace: deps.pace,
    options,
    nowMs: 0,
    actions: [],
    packs: new Map(),
    sources: {
      peerBytes: 0,
      storeBytes: 0,
      sinceMs: 0,
      untilMs: 0,
      slowPeriods: 0,
      isStoreFaster: false,
      notBeforeMs: 0,
      pauseMs: 0,
    },
    totals: { unmet: 0, distant: 0, gains: 0, ignoresPeers: false },
    peers: new Map(),
    seeders: new Set(),
    parked: new Set(),
    formerPeers: new Map(),
    fetches: new Map(),
    flights: createFlightTable(),
    pieceTimeMs: createSmoothed(50),
    gapMs: createSmoothed(100),
    askGapMs: createSmoothed(100),
    patience: { factor: 1, grownAtMs: -Infinity },
    nextRequest: 1,
    memberCount: 0,
    news: [],
    cameAtMs: -Infinity,
    giveUpAtMs: Infinity,
    wakeAtMs: undefined,
    filled: { flights: -1, gains: -1, untilMs: 0 },
    watchAtMs: Infinity,
    downloadBytesPerSecond: Infinity,
    lease: {
      notBeforeMs: 0,
      replanNotBeforeMs: 0,
      gapMs: createSmoothed(options.maxLeaseRankMs),
      readers: new Map(),
      lastShownMs: -Infinity,
      pauseMs: 0,
      allowance: unlimitedAllowance,
      wantsMore: false,
      reported: { wantsReads: 0, heldReads: 0 },
      knownSeeders: 0,
      members: [],
      newsMs: 0,
    },
    seekNotBeforeMs: 0,
    zone: { aliveAtMs: new Map(), pieceTimeMs: createSmoothed(250), roomSinceMs: undefined },
  };
}

/** A random integer from 0 to count - 1. */
export function pickIndex(random: Random, count: number): number {
  return Math.floor(random.next() * count);
}

/** Makes sure that `watch` runs at `atMs`, because a new request can be late from then on. */
export function watchFrom(state: SchedulerState, atMs: number): void {
  state.watchAtMs = Math.min(state.watchAtMs, atMs);
}
