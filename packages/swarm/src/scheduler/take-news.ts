import { fullPieceMask, maskedBytes } from '@quarry/content';
import { bitCount } from './piece-masks.ts';
import type { PackId, PeerId } from '@quarry/content';
import type { FetchEvent, GivenPiece } from './fetch-events.ts';
import type { Flight, RunFlight } from './flight.ts';
import { countAbsent, countGiven, banPeer, replaceMasks, replacePieces } from './peer-credit.ts';
import type { SchedulerPeer, StandingAsk } from './scheduler-peer.ts';
import type { SchedulerState, PackState } from './scheduler-state.ts';
import { askFailed, asksOf, endAsk, noteBytes, noteGiven } from './standing-asks.ts';
import { forgetIfIdle } from './track-fetches.ts';
import type { WantedPack } from './wanted-pack.ts';
import { breakOff, countFailure, endFlight, parkStalled, pauseLeases, breakOffShown } from './watch-flights.ts';
import { setRivals, noteFreshPieces } from './lease-turns.ts';
import type { PieceMasks } from './piece-masks.ts';
import { noteNear, setMates } from './plan-crossings.ts';

/** Minimum number of "busy" answers before a peer can be parked for them. */
const MIN_BUSY_ANSWERS = 5;
/**
 * Maximum pause after repeated "busy" answers, in pieces. The pause doubles each time, because many peers wait for the
 * same slot. With it, 20 nodes at 8 Mbit/s receive 5,600 instead of 12,000 such answers for 10,000 chunks, and take the
 * same time (simulated). A longer first pause costs 20 % at 10 Gbit/s.
 */
const MAX_BUSY_PIECES = 16;
const MAX_BUSY_MS = 1000;
/** Maximum time per chunk of a fast answer. The longest answer then takes 320 ms. */
const FAST_CHUNK_MS = 5;

export type AnswerEvent = Extract<FetchEvent, { readonly request: number }>;

/** Takes the news of one request, ask or read. Ignores those that were cancelled. */
export function takeAnswer(state: SchedulerState, event: AnswerEvent): void {
  const flight = state.flights.all.get(event.request);
  const run = flight ? undefined : state.flights.findRun(event.request);
  if (flight) takeFlightNews(state, flight, event);
  else if (run) takeRunNews(state, run, event);
  else {
    const ask = findAsk(state, event.request);
    if (ask) takeAskNews(state, ask, event);
  }
}

function takeFlightNews(state: SchedulerState, flight: Flight, event: AnswerEvent): void {
  const { nowMs } = state;
  if (event.kind === 'progress') {
    moved(state, flight);
  } else if (event.kind === 'landed') {
    state.flights.remove(flight);
    const pack = state.packs.get(flight.pack.descriptor.id);
    if (pack) forgetIfIdle(state, pack);
  } else if (event.kind === 'verified') {
    moved(state, flight);
    if (flight.source === 'peer' && !flight.isProbe) {
      state.gapMs.observe(flight.longestGapMs);
      state.pieceTimeMs.observe(nowMs - flight.startedAtMs);
      if (flight.peer?.isNear === false) state.zone.pieceTimeMs.observe(nowMs - flight.startedAtMs);
    }
    const bytes = event.wireBytes ?? maskedBytes(flight.pack.descriptor, flight.piece, flight.mask);
    state.pace.received(bytes, nowMs);
    state.sources.peerBytes += bytes;
    if (flight.peer) countGiven(state, flight.peer);
    noteEncoding(flight.pack, flight.piece, flight.mask, event.wireBytes);
    state.flights.land(flight);
    breakOffSame(state, flight);
  } else if (event.kind === 'failed') {
    if (flight.isLanding) return;
    endFlight(state, flight);
    if (flight.peer) blame(state, flight.peer, flight, event);
  }
}

/** The number of the run carries progress and failure. The number of a piece carries its arrival. */
function takeRunNews(state: SchedulerState, run: RunFlight, event: AnswerEvent): void {
  const { nowMs } = state;
  const piece = run.left.get(event.request);
  if (event.kind === 'progress' || event.kind === 'verified') {
    run.progressAtMs = nowMs;
    const pack = state.packs.get(run.pack.descriptor.id);
    // Waiting for a turn is no stall. But if all reads fail, each one begins with a wait, and the fetch would never
    // end.
    const isHopeless = event.kind === 'progress' && event.isWaiting === true && state.lease.pauseMs > 0;
    if (pack && !isHopeless) pack.progressAtMs = nowMs;
  }
  if (event.kind === 'verified' && piece) {
    state.lease.pauseMs = 0;
    state.lease.gapMs.observe(nowMs - run.pieceAtMs);
    run.pieceAtMs = nowMs;
    state.sources.storeBytes += event.wireBytes ?? maskedBytes(run.pack.descriptor, piece.piece, piece.mask);
    state.flights.landRunPiece(run, piece, nowMs);
  } else if (event.kind === 'failed') {
    state.flights.removeRun(run);
    pauseLeases(state, run);
  }
}

function moved(state: SchedulerState, flight: Flight): void {
  const { nowMs } = state;
  flight.longestGapMs = Math.max(flight.longestGapMs, nowMs - flight.progressAtMs);
  flight.progressAtMs = nowMs;
  state.cameAtMs = nowMs;
  if (flight.peer) flight.peer.progressAtMs = nowMs;
  const pack = state.packs.get(flight.pack.descriptor.id);
  // A peer that sends a byte now and then must not keep a fetch from failing.
  if (pack && !flight.isProbe) pack.progressAtMs = nowMs;
}

/** Cancels other requests for chunks that have just arrived: a hedge or a probe. */
function breakOffSame(state: SchedulerState, { pack, piece, mask }: Flight): void {
  for (const other of state.flights.all.values()) {
    if (other.pack !== pack || other.piece !== piece || other.isLanding) continue;
    if ((other.mask & (pack.need[piece] ?? 0) & ~mask) === 0) breakOff(state, other);
  }
}

function blame(
  state: SchedulerState,
  peer: SchedulerPeer,
  flight: Flight,
  event: AnswerEvent & { readonly kind: 'failed' },
): void {
  const { nowMs } = state;
  switch (event.reason) {
    case 'busy': {
      state.pace.roundTrip(nowMs - flight.startedAtMs, nowMs);
      const pauseMs = state.pace.pieceMs * Math.min(MAX_BUSY_PIECES, 2 ** peer.busyAnswers);
      peer.notBeforeMs = nowMs + Math.max(1, Math.min(MAX_BUSY_MS, pauseMs)) * (1 + 2 * state.random.next());
      peer.queueHint = event.queueLength ?? 0;
      peer.busySinceMs ??= nowMs;
      peer.busyAnswers += 1;
      if (peer.busyAnswers >= MIN_BUSY_ANSWERS && nowMs - peer.busySinceMs >= state.options.maxStallMs) {
        parkStalled(state, peer);
      }
      return;
    }
    case 'absent':
      countAbsent(state, peer, { pack: flight.pack.descriptor.id, piece: flight.piece, mask: flight.mask });
      break;
    case 'bad':
      banPeer(state, peer, `sent wrong data for piece ${flight.piece} of pack ${flight.pack.descriptor.id}`);
      return;
    case 'error':
  }
  countFailure(state, peer);
}

function takeAskNews(state: SchedulerState, ask: StandingAsk, event: AnswerEvent): void {
  const { seeder: peer } = ask;
  const { seeder } = peer;
  const { nowMs, options } = state;
  if (event.kind === 'progress') {
    noteBytes(state, ask);
    return;
  }
  const wasReplaced = seeder.replaced.has(ask);
  endAsk(peer, ask);
  // The other ask has an answer, or will get one.
  if (wasReplaced && (event.kind === 'wait' || event.kind === 'dry')) return;
  if (event.kind === 'failed' && event.reason === 'bad') {
    banPeer(state, peer, 'sent wrong data for a piece');
    return;
  }
  if (event.kind === 'failed' || event.kind === 'landed') {
    askFailed(state, ask);
    return;
  }
  seeder.failures = 0;
  if (event.kind === 'wait') {
    seeder.notBeforeMs = nowMs;
    if (event.ahead < seeder.ahead) for (const pack of state.packs.values()) pack.progressAtMs = nowMs;
    seeder.ahead = event.ahead;
  } else if (event.kind === 'dry') {
    seeder.dryPauseMs = Math.min(options.maxDryPauseMs, Math.max(options.firstDryPauseMs, seeder.dryPauseMs * 2));
    seeder.notBeforeMs = nowMs + seeder.dryPauseMs;
    seeder.fruitlessSinceMs ??= nowMs;
    seeder.informedAtMs = -Infinity;
    seeder.lacks.clear();
    for (const { pack, masks } of event.lacking) seeder.lacks.set(pack, masks);
  } else if (event.given) {
    noteGiven(state, ask);
    seeder.dryPauseMs = 0;
    seeder.fruitlessSinceMs = undefined;
    seeder.notBeforeMs = nowMs;
    seeder.ahead = Infinity;
    seeder.informedAtMs = ask.askedAtMs;
    landGiven(state, ask, event.given, event);
  }
}

/**
 * Reserves the chunks that a seeder gave until they are written. There may be more than this node needs, because others
 * need the rest. Further pieces of the answer need none: the seeder has given them to no other node.
 */
function landGiven(
  state: SchedulerState,
  ask: StandingAsk,
  given: GivenPiece,
  { wireBytes, more = 0 }: AnswerEvent & { readonly kind: 'verified' },
): void {
  const pack = state.packs.get(given.pack);
  if (!pack) return;
  pack.hasGift = true;
  const flight: Flight = {
    request: ask.request,
    source: 'seeder',
    peer: ask.seeder,
    pack: pack.wanted,
    piece: given.piece,
    mask: given.mask,
    startedAtMs: ask.askedAtMs,
    progressAtMs: state.nowMs,
    longestGapMs: 0,
    twin: undefined,
    isHedge: false,
    hedgeNotBeforeMs: 0,
    isProbe: false,
    isReopened: false,
    isLanding: false,
  };
  // Only uncompressed pieces are sent in parts.
  if (given.mask !== fullPieceMask(pack.wanted.descriptor, given.piece)) pack.wanted.hasFrames ??= false;
  noteEncoding(pack.wanted, given.piece, given.mask, wireBytes);
  state.flights.add(flight);
  state.flights.land(flight);
  for (let i = 0; i <= more; i += 1) {
    const bytes = (i === 0 && wireBytes) || maskedBytes(pack.wanted.descriptor, given.piece + i, given.mask);
    state.pace.received(bytes, state.nowMs);
    state.sources.storeBytes += bytes;
  }
  ask.seeder.seeder.isFast = state.nowMs - ask.askedAtMs <= (1 + more) * bitCount(given.mask) * FAST_CHUNK_MS;
  pack.progressAtMs = state.nowMs;
}

/** Records whether a pack is compressed. After one compressed piece, only whole pieces are requested. */
function noteEncoding(pack: WantedPack, piece: number, mask: number, wireBytes: number | undefined): void {
  const { descriptor } = pack;
  if (mask !== fullPieceMask(descriptor, piece)) return;
  const isFrame = wireBytes !== undefined && wireBytes < maskedBytes(descriptor, piece, mask);
  pack.hasFrames = pack.hasFrames === true || isFrame;
}

function findAsk(state: SchedulerState, request: number): StandingAsk | undefined {
  for (const seeder of state.seeders) {
    for (const ask of asksOf(seeder)) if (ask.request === request) return ask;
  }
  return undefined;
}

/**
 * A peer whose first announcement contains at most this number of new pieces may have just begun to read them from the
 * origin.
 */
const MAX_FIRST_READ = 4;

export function takeHaves(state: SchedulerState, id: PeerId, pack: PackId, masks: Uint16Array): void {
  const peer = state.peers.get(id);
  const known = state.packs.get(pack);
  if (!peer || !known) return;
  const isFirst = !peer.parkedMasks.has(pack) && !peer.packs.has(known.wanted);
  noteFresh(state, known, id, replaceMasks(state, peer, pack, masks), isFirst);
}

export function takeChanges(state: SchedulerState, event: FetchEvent & { readonly kind: 'peerChanged' }): void {
  const peer = state.peers.get(event.peer);
  if (!peer) return;
  for (const { pack, pieces } of event.packs) {
    const known = state.packs.get(pack);
    if (known) noteFresh(state, known, peer.id, replacePieces(state, peer, pack, pieces), false);
  }
}

function noteFresh(
  state: SchedulerState,
  pack: PackState,
  peer: PeerId,
  fresh: readonly number[],
  isFirst: boolean,
): void {
  noteNear(state, pack, peer);
  if (fresh.length === 0) return;
  pack.progressAtMs = state.nowMs;
  breakOffShown(state, pack.wanted, fresh);
  // Pieces that a peer had before its first announcement do not show which node is reading now.
  if (!isFirst || fresh.length <= MAX_FIRST_READ) noteFreshPieces(state, pack, peer, fresh);
}

export function takeElsewhere(state: SchedulerState, pack: PackId, masks: PieceMasks): void {
  const wanted = state.packs.get(pack)?.wanted;
  if (wanted?.need.length !== masks.length) return;
  for (const [piece, mask] of masks.entries()) {
    if (mask !== wanted.elsewhere[piece]) wanted.setElsewhere(piece, mask);
  }
}

export function takeWanters(
  state: SchedulerState,
  pack: PackId,
  members: readonly PeerId[],
  near: readonly PeerId[] = [],
): void {
  const known = state.packs.get(pack);
  if (!known) return;
  setMates(state, known, near);
  setRivals(known.lease, members);
  state.lease.replanNotBeforeMs = 0;
}
