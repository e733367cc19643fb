import { maskedBytes } from '@quarry/content';
import { hedge } from './fill-window.ts';
import type { Flight, RunFlight } from './flight.ts';
import { park } from './peer-credit.ts';
import type { SchedulerPeer } from './scheduler-peer.ts';
import { watchFrom } from './scheduler-state.ts';
import type { SchedulerState } from './scheduler-state.ts';
import type { WantedPack } from './wanted-pack.ts';
import { askStallAfterMs, asksOf, mayAskAgain } from './standing-asks.ts';

/** Factor for unequal shares of a full link, and for the requests that cross it, too. */
export const QUEUES = 2;
/** A peer may take this many times longer for a piece than the others. */
const SLOWER = 8;
const MAX_ERRORS = 3;
const MAX_ERROR_PAUSE_MS = 30_000;
const FIRST_ERROR_PAUSE_MS = 500;
/** Pause after a failed read from the origin. It doubles each time, up to the maximum. */
const FIRST_LEASE_PAUSE_MS = 500;
const MAX_LEASE_PAUSE_MS = 8000;

/**
 * Checks for requests without progress. After `hedgeMs` a second peer is asked, and the first answer wins. After
 * `stallMs` the request is cancelled. If none of the peer's requests made progress, the peer is parked.
 */
export function watchFlights(state: SchedulerState): void {
  const { options, nowMs } = state;
  const hedgeMs = hedgeAfterMs(state);
  const stallMs = stallAfterMs(state);
  const lateMs = lateAfterMs(state);
  for (const flight of state.flights.all.values()) {
    if (flight.isLanding || !state.flights.all.has(flight.request)) continue;
    const { peer } = flight;
    if (nowMs - flight.progressAtMs >= silenceMs(state, flight, stallMs)) {
      if (peer && !flight.isProbe && nowMs - peer.progressAtMs >= stallMs) parkStalled(state, peer);
      else {
        breakOff(state, flight);
        if (peer) countFailure(state, peer);
      }
    } else if (flight.isProbe) {
      continue;
    } else if (nowMs - flight.startedAtMs >= lateMs) {
      reopen(state, flight);
      if (peer) countFailure(state, peer);
    } else if (!flight.twin && nowMs >= hedgeDueMs(flight, hedgeMs)) {
      if (!hedge(state, flight)) flight.hedgeNotBeforeMs = nowMs + hedgeMs / 2;
    }
  }
  for (const run of state.flights.runs.values()) {
    // A peer that was parked may count again, and have the pieces that are being read.
    if (!state.totals.ignoresPeers && isShown(run)) breakOffRun(state, run);
    else if (nowMs - run.progressAtMs >= options.leaseStallMs) {
      breakOffRun(state, run);
      pauseLeases(state, run);
    }
  }
}

function isShown({ pack, left }: RunFlight): boolean {
  return [...left.values()].some(({ piece, mask }) => (mask & (pack.shown[piece] ?? 0)) !== 0);
}

/**
 * Lets other sources deliver the chunks, too. The request continues, but until it ends the peer does not count as a
 * holder.
 */
function reopen(state: SchedulerState, flight: Flight): void {
  state.flights.release(flight);
  if (flight.peer) flight.pack.clearPeerMask(flight.peer, flight.piece, flight.mask);
  flight.isReopened = true;
}

/** Removes a request that delivered nothing. */
export function endFlight(state: SchedulerState, flight: Flight): void {
  if (flight.twin) watchFrom(state, state.nowMs); // The other request has no second source any more.
  state.flights.remove(flight);
  const { peer, pack, piece, mask, isReopened } = flight;
  const shown = peer && pack.peers.get(peer)?.masks[piece];
  if (isReopened && peer && shown !== undefined) pack.setPeerPieces(peer, [{ piece, mask: shown | mask }]);
}

function hasBegun({ startedAtMs, progressAtMs }: Flight): boolean {
  return progressAtMs > startedAtMs;
}

/**
 * Maximum time without progress for a request. A probe may take longer, but it occupies memory once the answer has
 * begun.
 */
export function silenceMs({ options }: SchedulerState, flight: Flight, stallMs: number): number {
  return flight.isProbe && !hasBegun(flight) ? options.requestDeadlineMs : stallMs;
}

/**
 * Age in milliseconds at which a request no longer keeps other sources from delivering its chunks. Follows the time
 * that pieces take on this node, so that slow links and busy hosts do not cause more requests.
 */
export function lateAfterMs(state: SchedulerState): number {
  const { options, pieceTimeMs, pace, totals } = state;
  const stallMs = stallAfterMs(state);
  if (totals.ignoresPeers) return stallMs;
  if (!pieceTimeMs.isKnown) return options.requestDeadlineMs;
  return Math.max(stallMs, SLOWER * pieceTimeMs.upper * Math.max(1, largestRequest(state) / pace.pieceBytes));
}

export function hedgeAfterMs(state: SchedulerState): number {
  const { minHedgeMs, maxHedgeMs, stallMs } = state.options;
  // A second request does not help hosts with busy CPUs. So the limit grows with the stall time.
  const boundMs = Math.max(maxHedgeMs, stallAfterMs(state) / 3);
  // On a slow link a request waits for a slot as long as pieces take there. Without this, 1.3 % of the data at 20
  // Mbit/s was received twice (simulated).
  const slowMs = Math.min(stallMs / 2, 2 * state.pieceTimeMs.mean);
  return Math.max(minHedgeMs, slowMs, Math.min(boundMs, state.gapMs.upper));
}

/**
 * Time without progress after which a peer counts as stalled. Longer if gaps are long on all connections, or if pieces
 * queue on slow links.
 */
export function stallAfterMs(state: SchedulerState): number {
  const { options, gapMs, pace } = state;
  const { stallMs, maxStallMs } = options;
  // Recent pieces may have been smaller or compressed. Without this factor the only holder of an image was considered
  // dead while it was sending.
  const pieces = Math.max(1, largestRequest(state) / pace.pieceBytes);
  const queueMs = (pace.slots.slots + pace.slots.queue) * pieces * pace.pieceMs;
  return Math.max(stallMs, Math.min(maxStallMs, Math.max(4 * gapMs.upper, QUEUES * queueMs)));
}

function largestRequest({ flights }: SchedulerState): number {
  let bytes = 0;
  for (const { source, isLanding, pack, piece, mask } of flights.all.values())
    if (source === 'peer' && !isLanding) bytes = Math.max(bytes, maskedBytes(pack.descriptor, piece, mask));
  return bytes;
}

export function hedgeDueMs(flight: Flight, hedgeMs: number): number {
  return Math.max(flight.progressAtMs + hedgeMs, flight.hedgeNotBeforeMs);
}

export function breakOff(state: SchedulerState, flight: Flight): void {
  endFlight(state, flight);
  state.actions.push({ kind: 'cancel', request: flight.request });
}

export function breakOffRun(state: SchedulerState, run: RunFlight): void {
  state.flights.removeRun(run);
  state.actions.push({ kind: 'cancel', request: run.request });
}

/**
 * Cancels a run if a peer has announced one of its missing pieces. That peer is ahead in this run, and will read the
 * rest. Pieces that no peer has can be read again, by the usual rules.
 */
export function breakOffShown(state: SchedulerState, pack: WantedPack, fresh: readonly number[]): void {
  if (state.totals.ignoresPeers) return;
  for (const run of state.flights.runs.values()) {
    if (run.pack !== pack) continue;
    const isShown = [...run.left.values()].some(
      ({ piece, mask }) => fresh.includes(piece) && (mask & (pack.shown[piece] ?? 0)) !== 0,
    );
    if (isShown) breakOffRun(state, run);
  }
}

/** Pauses all reads from the origin after a failure. This run pauses longer, so that others are tried before it. */
export function pauseLeases(state: SchedulerState, run: RunFlight): void {
  const { lease, nowMs } = state;
  lease.pauseMs = lease.pauseMs === 0 ? FIRST_LEASE_PAUSE_MS : Math.min(MAX_LEASE_PAUSE_MS, lease.pauseMs * 2);
  lease.notBeforeMs = Math.max(lease.notBeforeMs, nowMs + lease.pauseMs);
  const page = state.packs.get(run.pack.descriptor.id)?.lease.runs[run.run];
  if (page) page.notBeforeMs = nowMs + 2 * lease.pauseMs;
}

/** Counts a failed request. After three in a row the peer is parked. */
export function countFailure(state: SchedulerState, peer: SchedulerPeer): void {
  peer.errors += 1;
  peer.notBeforeMs = state.nowMs + Math.min(MAX_ERROR_PAUSE_MS, FIRST_ERROR_PAUSE_MS * 2 ** (peer.errors - 1));
  if (peer.errors >= MAX_ERRORS) parkStalled(state, peer);
}

/**
 * Parks a peer that delivers nothing. Its oldest request continues as a probe: where all hosts are slow, the answer may
 * still arrive.
 */
export function parkStalled(state: SchedulerState, peer: SchedulerPeer): void {
  if (peer.parkedUntilMs !== undefined && peer.parkedUntilMs > state.nowMs) return;
  park(state, peer);
  let hasProbe = false;
  for (const flight of state.flights.all.values()) {
    if (flight.peer !== peer || flight.source !== 'peer' || flight.isLanding) continue;
    if (hasProbe && !hasBegun(flight)) breakOff(state, flight);
    else if (!flight.isProbe) state.flights.release(flight);
    hasProbe = true;
  }
}

/** Interval of checks while leases and seeks wait for their turn. */
const IDLE_REPLAN_MS = 50;

/**
 * The earliest time at which a decision can change without an event. Loops over flights and peers, never over pieces.
 */
export function nextWakeMs(state: SchedulerState): number | undefined {
  if (state.fetches.size === 0) return undefined;
  const { nowMs } = state;
  let wakeMs = Infinity;
  const at = (ms: number): void => {
    if (ms > nowMs && ms < wakeMs) wakeMs = ms; // Everything due at `nowMs` is done.
  };
  at(state.watchAtMs);
  for (const peer of state.parked) if (peer.outstanding === 0) at(peer.notBeforeMs);
  const needsAsk = state.totals.unmet > 0;
  for (const seeder of state.seeders) {
    if (needsAsk && mayAskAgain(seeder)) at(seeder.seeder.notBeforeMs);
  }
  at(state.filled.untilMs);
  at(state.sources.untilMs);
  if (needsAsk) at(Math.max(nowMs + IDLE_REPLAN_MS, state.lease.notBeforeMs));
  for (const { wanted, crossing } of state.packs.values()) if (crossing && wanted.waiting > 0) at(crossing.replanAtMs);
  if (state.totals.distant > 0) at(Math.max(nowMs + IDLE_REPLAN_MS, state.seekNotBeforeMs));
  // Only a tick checks this. If the time passed during another event, the tick is still needed.
  at(Math.max(state.giveUpAtMs, nowMs + 1));
  return wakeMs === Infinity ? undefined : wakeMs;
}

/**
 * The earliest time at which a request, a read or an ask can be late. New ones lower this time, and progress only
 * delays it.
 */
export function nextWatchMs(state: SchedulerState): number {
  const { options } = state;
  const hedgeMs = hedgeAfterMs(state);
  const stallMs = stallAfterMs(state);
  const lateMs = lateAfterMs(state);
  const askStallMs = askStallAfterMs(state);
  let watchMs = Infinity;
  for (const flight of state.flights.all.values()) {
    if (flight.isLanding) continue;
    watchMs = Math.min(watchMs, flight.progressAtMs + silenceMs(state, flight, stallMs));
    if (flight.isProbe) continue;
    const dueMs = flight.twin ? Infinity : hedgeDueMs(flight, hedgeMs);
    watchMs = Math.min(watchMs, flight.startedAtMs + lateMs, dueMs);
  }
  for (const run of state.flights.runs.values()) watchMs = Math.min(watchMs, run.progressAtMs + options.leaseStallMs);
  for (const seeder of state.seeders) {
    for (const ask of asksOf(seeder)) watchMs = Math.min(watchMs, ask.progressAtMs + askStallMs);
  }
  return watchMs;
}
