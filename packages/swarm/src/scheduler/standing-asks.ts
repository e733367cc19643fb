import type { AskEntry } from './fetch-events.ts';
import { ledgerDefaults } from './ledger-events.ts';
import { emptyMasks, isEmptyMasks } from './piece-masks.ts';
import { memberKey, pieceScore } from './rendezvous.ts';
import type { SchedulerPeer, StandingAsk } from './scheduler-peer.ts';
import { watchFrom } from './scheduler-state.ts';
import type { PackState, SchedulerState } from './scheduler-state.ts';
import type { WantedPack } from './wanted-pack.ts';
import { QUEUES } from './watch-flights.ts';

/** Pause before the next ask if there is nothing to ask for. */
const EMPTY_ASK_PAUSE_MS = 50;
/** Maximum number of answers that may be arriving from one seeder while the next ask is open. */
const MAX_ANSWERED = 2;
const MAX_FAILURE_PAUSE_MS = 10_000;
/** After this number of failed asks in a row, a seeder is not waited for any more. */
const MAX_FAILURES = 2;
const MAX_PATIENCE = 16;
/** Factor for each delivered piece. Seven pieces make up for one ask that was given up. */
const CALMING = 0.9;
/**
 * Minimum number of needed pieces that an ask names after the last pack with a gift. Other nodes get pieces from there
 * before the seeder answers this ask: each has up to three asks open. If none is left, the seeder holds the ask.
 */
const PIECES_AHEAD = { base: 64, perMember: 4 };

/** The factor by which this node waits longer than usual for a silent seeder, and when it last grew. */
export interface AskPatience {
  factor: number;
  grownAtMs: number;
}

/**
 * Keeps one ask open with each seeder while this node needs chunks that no peer has. With several seeders, rendezvous
 * hashing selects one for each piece, so that two of them do not give the same piece.
 */
export function placeAsks(state: SchedulerState): void {
  if (state.totals.unmet === 0) return;
  for (const seeder of state.seeders) {
    if (!mayAskAgain(seeder) || seeder.seeder.notBeforeMs > state.nowMs) continue;
    const entries = entriesFor(state, seeder);
    if (entries.every((entry) => isEmptyMasks(entry.need))) {
      seeder.seeder.notBeforeMs = state.nowMs + EMPTY_ASK_PAUSE_MS;
      continue;
    }
    const ask: StandingAsk = {
      request: state.nextRequest,
      seeder,
      askedAtMs: state.nowMs,
      progressAtMs: state.nowMs,
      longestGapMs: 0,
    };
    state.nextRequest += 1;
    seeder.seeder.ask = ask;
    watchFrom(state, state.nowMs + askStallAfterMs(state));
    const { answered, replaced, isFast } = seeder.seeder;
    const arriving = answered.size + replaced.size + flightsFrom(state, seeder);
    const distrusts = [...state.parked].filter(({ parks }) => parks > 0).map(({ id }) => id);
    state.actions.push({ kind: 'ask', request: ask.request, seeder: seeder.id, entries, arriving, isFast, distrusts });
  }
}

/**
 * Number of answers from this seeder that are being written or were requested directly. `have` does not contain their
 * pieces yet.
 */
function flightsFrom({ flights }: SchedulerState, seeder: SchedulerPeer): number {
  let count = 0;
  for (const { peer } of flights.all.values()) if (peer === seeder) count += 1;
  return count;
}

/**
 * The next ask is sent when the answer to the last one begins to arrive. If the seeder is much faster than a host,
 * round trips take half of the time.
 */
export function mayAskAgain({ seeder }: SchedulerPeer): boolean {
  return !seeder.ask && seeder.answered.size < MAX_ANSWERED;
}

/** All open asks to a seeder. */
export function asksOf({ seeder }: SchedulerPeer): StandingAsk[] {
  const asks = [...seeder.answered, ...seeder.replaced];
  if (seeder.ask) asks.push(seeder.ask);
  return asks;
}

/** Data of an answer has arrived. */
export function noteBytes(state: SchedulerState, ask: StandingAsk): void {
  noteGap(state, ask);
  ask.progressAtMs = state.nowMs;
  const { seeder } = ask.seeder;
  if (seeder.answered.has(ask)) return;
  endAsk(ask.seeder, ask);
  seeder.answered.add(ask);
}

function noteGap({ nowMs }: SchedulerState, ask: StandingAsk): void {
  ask.longestGapMs = Math.max(ask.longestGapMs, nowMs - ask.progressAtMs);
}

/** An answer has arrived completely. */
export function noteGiven(state: SchedulerState, ask: StandingAsk): void {
  noteGap(state, ask);
  state.askGapMs.observe(ask.longestGapMs);
  state.patience.factor = Math.max(1, CALMING * state.patience.factor);
}

/**
 * Time after which an ask without progress is cancelled. A seeder serves many nodes at once, so on a slow link an
 * answer can take long. With a fixed limit of 5 s, 20 hosts at 4 Mbit/s cancelled every twentieth ask, and its data was
 * sent again.
 */
export function askStallAfterMs({ options, askGapMs, pace, patience }: SchedulerState): number {
  // Before the first answer, assume that the seeder's link is as fast as this node's.
  const queueMs = ledgerDefaults.minSlots * pace.pieceMs;
  const usualMs = Math.max(4 * askGapMs.upper, QUEUES * queueMs);
  // Half of the factor. A dead seeder is given up after two silent periods of the usual length.
  return Math.max(1, patience.factor / 2) * Math.max(options.askStallMs, Math.min(options.maxAskStallMs, usualMs));
}

/** The ask was answered, cancelled or failed. */
export function endAsk({ seeder }: SchedulerPeer, ask: StandingAsk): void {
  if (seeder.ask === ask) seeder.ask = undefined;
  seeder.answered.delete(ask);
  seeder.replaced.delete(ask);
}

/**
 * Replaces all open asks, because the new wants must not wait for an empty answer to an old ask. The old ones stay
 * known: on a full link their answers may still arrive, and should not be sent twice.
 */
export function renewAsks(state: SchedulerState): void {
  for (const { seeder } of state.seeders) {
    const { ask } = seeder;
    if (!ask || ask.askedAtMs === state.nowMs) continue;
    seeder.ask = undefined;
    seeder.replaced.add(ask);
    seeder.notBeforeMs = state.nowMs;
  }
}

export function watchAsks(state: SchedulerState): void {
  const stallMs = askStallAfterMs(state);
  for (const peer of state.seeders) {
    for (const ask of asksOf(peer)) {
      if (state.nowMs - ask.progressAtMs < stallMs) continue;
      state.actions.push({ kind: 'cancel', request: ask.request });
      askFailed(state, ask);
      loseTime(state, ask.askedAtMs);
    }
  }
}

/**
 * Doubles the time that this node waits for a silent seeder, as TCP does with its retransmission timeout (RFC 6298,
 * 5.5). When all hosts are overloaded, asks that are given up too early cause more work. Asks that were open at the
 * same time count as one.
 */
function loseTime({ patience, nowMs }: SchedulerState, askedAtMs: number): void {
  if (askedAtMs < patience.grownAtMs) return;
  patience.factor = Math.min(MAX_PATIENCE, 2 * patience.factor);
  patience.grownAtMs = nowMs;
}

export function askFailed(state: SchedulerState, ask: StandingAsk): void {
  const { seeder } = ask.seeder;
  endAsk(ask.seeder, ask);
  seeder.failures += 1;
  const pauseMs = Math.min(MAX_FAILURE_PAUSE_MS, 250 * 2 ** seeder.failures);
  seeder.notBeforeMs = state.nowMs + pauseMs * (0.5 + state.random.next());
}

/** Whether the seeder answers, and gives pieces at least while other peers also give some. */
export function isResponsive({ options, nowMs, cameAtMs }: SchedulerState, peer: SchedulerPeer): boolean {
  const { failures, fruitlessSinceMs = nowMs } = peer.seeder;
  // Pieces that the seeder gave to other nodes arrive from those, which can take long on a slow link.
  const isFruitless = nowMs - fruitlessSinceMs >= options.fruitlessMs && nowMs - cameAtMs >= options.seederPatienceMs;
  return peer.role === 'seeder' && failures < MAX_FAILURES && !isFruitless;
}

/**
 * The chunks of a piece that a responsive seeder may have. A seeder that has not answered about the pack may have all
 * of them.
 */
export function seededMask(state: SchedulerState, pack: PackState, piece: number): number {
  let mask = 0;
  for (const peer of state.seeders) {
    if (isResponsive(state, peer)) mask |= 0xffff & ~(peer.seeder.lacks.get(pack.wanted.descriptor.id)?.[piece] ?? 0);
  }
  return mask;
}

/**
 * The packs that an ask must name. An ask is sent for every answer, so its cost must not grow with the image. A seeder
 * gives pieces in order, and so needs only the first packs of each fetch, and those that have changed since it was last
 * informed. At the start of a fetch, and after the seeder was dry, every pack is named.
 */
function packsToName(state: SchedulerState, { seeder }: SchedulerPeer): PackState[] {
  const next = new Set<WantedPack>();
  const piecesAhead = PIECES_AHEAD.base + PIECES_AHEAD.perMember * state.memberCount;
  for (const fetch of state.fetches.values()) {
    const packs = [...fetch.needs.keys()];
    const lastGiven = packs.findLastIndex(({ descriptor }) => state.packs.get(descriptor.id)?.hasGift);
    // A seeder reports what it lacks only every few seconds. Until then it would hold an ask for such packs alone.
    const hasGaps = packs.some(({ descriptor }) => seeder.lacks.has(descriptor.id));
    let ahead = 0;
    for (const [index, wanted] of packs.entries()) {
      if (ahead >= piecesAhead && !hasGaps) break;
      if (wanted.unmet > 0) next.add(wanted);
      if (index > lastGiven) ahead += wanted.unmet;
    }
  }
  return [...state.packs.values()].filter((pack) => next.has(pack.wanted) || pack.changedAtMs >= seeder.informedAtMs);
}

/** Packs with needed chunks come first. The others only prove what has arrived. */
function entriesFor(state: SchedulerState, seeder: SchedulerPeer): AskEntry[] {
  const rivals = [...state.seeders].filter((peer) => peer !== seeder && isResponsive(state, peer));
  const packs = packsToName(state, seeder).sort((a, b) => Number(b.wanted.unmet > 0) - Number(a.wanted.unmet > 0));
  return packs.slice(0, state.options.maxAskPacks).map(({ wanted }) => {
    const pack = wanted.descriptor.id;
    const need = emptyMasks(wanted.need.length);
    if (wanted.unmet > 0) {
      const ownKey = rivals.length > 0 ? memberKey(seeder.id, pack) : 0;
      const others = rivals.map((peer) => ({ key: memberKey(peer.id, pack), lacks: peer.seeder.lacks.get(pack) }));
      for (let piece = 0; piece < need.length; piece += 1) {
        let mask = wanted.unmetMask(piece);
        if (mask === 0) continue;
        for (const { key, lacks } of others) {
          if (pieceScore(key, piece) > pieceScore(ownKey, piece)) mask &= lacks?.[piece] ?? 0;
        }
        need[piece] = mask;
      }
    }
    return { pack, need, have: wanted.have.slice() };
  });
}
