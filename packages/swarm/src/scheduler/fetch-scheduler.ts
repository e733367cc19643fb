import type { PackId, PeerId } from '@quarry/content';
import type { Random } from '@quarry/runtime';
import { compareSources } from './compare-sources.ts';
import type { FetchAction, FetchEvent } from './fetch-events.ts';
import { fillWindow, windowRoom } from './fill-window.ts';
import { takeChanges, takeElsewhere, takeHaves, takeWanters, takeAnswer } from './take-news.ts';
import { setMembers } from './lease-turns.ts';
import { createLinkPace } from './link-pace.ts';
import type { LinkPace } from './link-pace.ts';
import { nextWakeMs, nextWatchMs, watchFlights } from './watch-flights.ts';
import { joinPeer, losePeer, probeParked } from './peer-credit.ts';
import { setAllowance, reportDemand, planLeases } from './plan-leases.ts';
import { schedulerDefaults } from './scheduler-options.ts';
import type { SchedulerOptions } from './scheduler-options.ts';
import { noteRoom, planCrossings } from './plan-crossings.ts';
import { createSchedulerState, pickIndex } from './scheduler-state.ts';
import type { SchedulerState } from './scheduler-state.ts';
import { asksOf, placeAsks, renewAsks, watchAsks } from './standing-asks.ts';
import { becomePresent, endFetch, giveUpFetches, packFor, startFetch } from './track-fetches.ts';

/**
 * Decides what this node requests from which peer, for all fetches together. It has no I/O, clock or random source of
 * its own. So the same events at the same times give the same actions, in the daemon and in the simulator.
 *
 * Terms of this folder:
 * - flight: a request for one piece. It is landing while its data is written.
 * - window: the maximum number of flights to peers.
 * - hedge: a second request for the piece of a slow flight.
 * - parked peer: a peer that did not deliver. Its announcements do not count for a while.
 * - ask: a request that lets a seeder choose the piece. The answer is a gift, or "dry" if it has nothing to send.
 * - ledger: the seeder's record of its gifts.
 * - lease: the turn of one node to read a run of pieces from the origin.
 * - mate: a node in the same zone that wants the same pack. A crossing is a transfer from another zone.
 */
export interface FetchScheduler {
  /** Takes one event and returns the actions in order. `nowMs` must never decrease. */
  handle(event: FetchEvent, nowMs: number): readonly FetchAction[];
  /** Time at which to send `tick` if no other event comes before. Undefined: none is needed. */
  wakeAtMs(): number | undefined;
  /** Number of connected peers that have some of the piece. Infinity if this node does not want the pack. */
  holders(pack: PackId, piece: number): number;
  /** For status and metrics. */
  load(): SchedulerLoad;
}

export interface SchedulerLoad {
  readonly fetches: number;
  readonly packs: number;
  readonly requests: number;
  readonly landing: number;
  readonly asks: number;
  /** Pieces that no known member has. */
  readonly unmetPieces: number;
  readonly parkedPeers: readonly PeerId[];
  /** The peers are slow, so this node also asks seeders and the origin for chunks that peers have. */
  readonly ignoresPeers: boolean;
}

export function createFetchScheduler(
  deps: { readonly self: PeerId; readonly random: Random; readonly pace?: LinkPace },
  options: Partial<SchedulerOptions> = {},
): FetchScheduler {
  const state = createSchedulerState({ pace: createLinkPace(), ...deps }, { ...schedulerDefaults, ...options });
  return {
    handle(event, nowMs) {
      state.nowMs = nowMs;
      state.actions = [];
      if (event.kind === 'peerChanged' && mayWait(state)) {
        state.news.push(event);
        return state.actions;
      }
      for (const news of state.news.splice(0)) takeChanges(state, news);
      const before = { flights: state.flights.version, gains: state.totals.gains, room: windowRoom(state) };
      take(state, event);
      if (changesNothing(state, event, before)) return state.actions;
      state.wakeAtMs = undefined;
      compareSources(state);
      if (nowMs >= state.watchAtMs) watch(state);
      planCrossings(state);
      fillWindow(state);
      probeParked(state);
      noteRoom(state, windowRoom(state) > 0);
      placeAsks(state);
      planLeases(state);
      reportDemand(state);
      seekHolders(state);
      if (event.kind === 'tick') giveUpFetches(state);
      return state.actions;
    },
    wakeAtMs() {
      state.wakeAtMs ??= nextWakeMs(state) ?? Infinity;
      return state.wakeAtMs === Infinity ? undefined : state.wakeAtMs;
    },
    holders: (pack, piece) => state.packs.get(pack)?.wanted.holders[piece] ?? Infinity,
    load: () => loadOf(state),
  };
}

/**
 * Whether the event cannot lead to a new action. Most events announce pieces that this node has, has requested, or
 * could have requested from the same peer before. Zone rules are checked at the next wake-up.
 */
function changesNothing(
  state: SchedulerState,
  event: FetchEvent,
  before: { readonly flights: number; readonly gains: number; readonly room: number },
): boolean {
  if (state.wakeAtMs === undefined || state.nowMs >= state.wakeAtMs || state.actions.length > 0) return false;
  if (state.totals.gains !== before.gains) return false;
  switch (event.kind) {
    case 'peerChanged':
      return state.flights.version === before.flights && !mayReadStore(state);
    case 'progress':
      return state.flights.all.has(event.request);
    case 'present':
    case 'landed':
      return windowRoom(state) <= before.room;
    default:
      return false;
  }
}

/**
 * Whether an announcement can wait for the next event: the window is full, so nothing could be requested now. Several
 * announcements at once take less CPU time.
 */
function mayWait(state: SchedulerState): boolean {
  return (
    state.wakeAtMs !== undefined &&
    state.nowMs < state.wakeAtMs &&
    state.flights.windowUsed > 0 &&
    windowRoom(state) <= 0 &&
    !mayReadStore(state) &&
    !hasMates(state)
  );
}

/** Whether other nodes of this zone fetch the same packs. Their announcements decide who fetches from other zones. */
function hasMates(state: SchedulerState): boolean {
  for (const { crossing } of state.packs.values()) if (crossing) return true;
  return false;
}

/** Whether this node may read from the origin. Announcements of others can make that possible at once. */
function mayReadStore(state: SchedulerState): boolean {
  if (state.totals.unmet === 0) return false;
  for (const { wanted } of state.packs.values()) if (wanted.cover && wanted.unmet > 0) return true;
  return false;
}

/** Checks for late requests. Skipped before `watchAtMs`, because nothing can be late by then. */
function watch(state: SchedulerState): void {
  state.watchAtMs = Infinity;
  watchFlights(state);
  watchAsks(state);
  state.watchAtMs = Math.min(state.watchAtMs, nextWatchMs(state));
}

function take(state: SchedulerState, event: FetchEvent): void {
  switch (event.kind) {
    case 'fetch':
      for (const { descriptor, known } of event.wants) {
        packFor(state, descriptor);
        for (const { peer, masks } of known?.shown ?? []) takeHaves(state, peer, descriptor.id, masks);
        if (known) takeElsewhere(state, descriptor.id, known.elsewhere);
        if (known) takeWanters(state, descriptor.id, known.wanters, known.nearWanters);
      }
      startFetch(state, event);
      renewAsks(state);
      return;
    case 'fetchEnded': {
      const fetch = state.fetches.get(event.fetch);
      if (fetch) endFetch(state, fetch);
      return;
    }
    case 'peerJoined':
      joinPeer(state, event.peer, event.role, event.isNear ?? false);
      return;
    case 'peerLeft':
      losePeer(state, event.peer);
      return;
    case 'peerHas':
      takeHaves(state, event.peer, event.pack, event.masks);
      return;
    case 'peerChanged':
      takeChanges(state, event);
      return;
    case 'elsewhere':
      takeElsewhere(state, event.pack, event.masks);
      return;
    case 'wanters':
      takeWanters(state, event.pack, event.members, event.near);
      return;
    case 'members':
      setMembers(state, event);
      return;
    case 'seeders':
      state.lease.knownSeeders = event.count;
      return;
    case 'rates':
      state.downloadBytesPerSecond = event.downloadBytesPerSecond;
      state.filled = { ...state.filled, flights: -1 };
      return;
    case 'originAllowance':
      setAllowance(state, event);
      return;
    case 'present':
      becomePresent(state, event);
      return;
    case 'heldUp':
      excuse(state, event.ms);
      return;
    case 'tick':
      return;
    default:
      takeAnswer(state, event);
  }
}

function excuse(state: SchedulerState, ms: number): void {
  state.sources.sinceMs += ms;
  state.sources.untilMs += ms;
  for (const flight of state.flights.all.values()) {
    flight.startedAtMs = Math.min(state.nowMs, flight.startedAtMs + ms);
    flight.progressAtMs = Math.min(state.nowMs, flight.progressAtMs + ms);
  }
  for (const run of state.flights.runs.values()) run.progressAtMs = Math.min(state.nowMs, run.progressAtMs + ms);
  for (const seeder of state.seeders) {
    for (const ask of asksOf(seeder)) ask.progressAtMs = Math.min(state.nowMs, ask.progressAtMs + ms);
  }
}

/** Seeks a member that has open chunks which no connected peer has. */
function seekHolders(state: SchedulerState): void {
  if (state.totals.distant === 0 || state.seekNotBeforeMs > state.nowMs) return;
  // If no connected peer has any of the pack, this node must connect to another one. Single missing pieces usually
  // arrive at connected peers soon.
  const hasRoom = windowRoom(state) > 0;
  const packs = [...state.packs.values()].filter(
    ({ wanted }) => wanted.distant > 0 && (hasRoom || !wanted.isShownHere()),
  );
  const pack = packs[pickIndex(state.random, packs.length)]?.wanted;
  if (!pack) return;
  const count = pack.need.length;
  const start = pickIndex(state.random, count);
  for (let i = 0; i < count; i += 1) {
    const piece = (start + i) % count;
    if ((pack.open(piece) & ~(pack.shown[piece] ?? 0) & (pack.elsewhere[piece] ?? 0)) === 0) continue;
    if (pack.crossings[piece] === 0) continue;
    state.seekNotBeforeMs = state.nowMs + state.options.seekPauseMs;
    state.actions.push({ kind: 'seek', pack: pack.descriptor.id, piece });
    return;
  }
  state.seekNotBeforeMs = state.nowMs + state.options.seekPauseMs; // A zone mate fetches it.
}

function loadOf(state: SchedulerState): SchedulerLoad {
  const peers = [...state.peers.values()];
  return {
    fetches: state.fetches.size,
    packs: state.packs.size,
    requests: state.flights.windowUsed,
    landing: state.flights.landing,
    asks: peers.reduce((sum, peer) => sum + asksOf(peer).length, 0),
    unmetPieces: state.totals.unmet,
    parkedPeers: peers.filter((peer) => peer.parkedUntilMs !== undefined).map((peer) => peer.id),
    ignoresPeers: state.totals.ignoresPeers,
  };
}
