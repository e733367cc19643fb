import type { PackId, PeerId } from '@quarry/content';
import type { LedgerAction, LedgerEvent, LedgerOptions, RegiveReason } from './ledger-events.ts';
import type { Gift, LedgerPack } from './ledger-pack.ts';
import type { GiftGrain } from './piece-grain.ts';
import type { SeederSlots } from './sender-slots.ts';
import type { Smoothed } from './link-pace.ts';
import type { PackMasks } from './fetch-events.ts';
import { partOf } from './piece-grain.ts';
import { bitCount, isEmptyMasks } from './piece-masks.ts';
import type { PieceMasks } from './piece-masks.ts';

export interface Asker {
  readonly id: PeerId;
  readonly packs: Set<LedgerPack>;
  /** The packs of its last ask. Empty if it has stopped asking. */
  named: ReadonlySet<LedgerPack>;
  lastAskMs: number;
  /** When it last received a chunk that it needed from another node. Until that stops, no piece must be given again. */
  lastGainMs: number;
  /** Its place in the queue. It keeps the place when it repeats the ask. */
  place: number | undefined;
  lackingReportedAtMs: number;
  /** Pieces that replace those of distrusted peers, and that this asker has not announced yet. */
  replacements: readonly { readonly pack: LedgerPack; readonly gift: Gift }[];
}

export interface WaitingAsk {
  readonly ask: number;
  readonly asker: Asker;
  readonly event: LedgerEvent & { readonly kind: 'ask' };
  readonly place: number;
  readonly sinceMs: number;
  /** The version of the ledger that had nothing for this asker. */
  checkedAt: number;
}

export interface LedgerState {
  readonly options: LedgerOptions;
  readonly packs: Map<PackId, LedgerPack>;
  /** Packs that the store does not have any more. */
  readonly gone: Set<LedgerPack>;
  readonly askers: Map<PeerId, Asker>;
  readonly waiting: Map<number, WaitingAsk>;
  readonly serving: Map<number, { readonly pack: LedgerPack; readonly gifts: readonly [Gift, ...Gift[]] }>;
  /** Changes when something can be given that could not be given before. */
  version: number;
  nextPlace: number;
  actions: LedgerAction[];
  nowMs: number;
  readonly slots: SeederSlots;
  readonly giftGrain: GiftGrain;
  /**
   * Time between sending a piece and the announcement of its receiver. Longer when hosts are busy: then the seeder also
   * waits longer before it gives a piece again.
   */
  readonly showTimeMs: Smoothed;
  isPaused: boolean;
  gives: number;
  readonly regives: Record<RegiveReason, number>;
}

/** The state of an asker. Created at its first ask. */
export function askerFor(state: LedgerState, id: PeerId): Asker {
  let asker = state.askers.get(id);
  if (!asker) {
    asker = {
      id,
      packs: new Set(),
      named: new Set(),
      lastAskMs: state.nowMs,
      lastGainMs: state.nowMs,
      place: undefined,
      lackingReportedAtMs: -Infinity,
      replacements: [],
    };
    state.askers.set(id, asker);
  }
  return asker;
}

/**
 * Forgets packs that the store does not have any more, unless a node still wants them. Otherwise their state would add
 * up over months.
 */
export function forgetGone(state: LedgerState): void {
  for (const pack of state.gone) {
    if (pack.askers > 0 || [...state.serving.values()].some((served) => served.pack === pack)) continue;
    state.gone.delete(pack);
    state.packs.delete(pack.id);
    for (const asker of state.askers.values()) asker.packs.delete(pack);
  }
}

/** Forgets an asker. Chunks that were given to it and to no other node can be given again. */
export function removeAsker(state: LedgerState, id: PeerId, reason: RegiveReason): void {
  const asker = state.askers.get(id);
  if (!asker) return;
  state.askers.delete(id);
  for (const [ask, waiting] of state.waiting) if (waiting.asker === asker) state.waiting.delete(ask);
  for (const pack of asker.packs) {
    for (const gift of pack.giftsTo(id)) {
      state.serving.delete(gift.ask);
      pack.lose(gift, reason);
    }
    pack.removeAsker(id, reason);
  }
  state.version += 1;
}

/**
 * Gives pieces to the waiting askers in order of arrival. Skips askers for which this version of the ledger has
 * nothing.
 */
export function serveWaiting(state: LedgerState): void {
  if (state.isPaused || state.serving.size >= state.slots.count) return;
  const inOrder = [...state.waiting.values()].sort((a, b) => a.place - b.place);
  for (const waiting of inOrder) {
    if (state.serving.size >= state.slots.count) return;
    if (waiting.checkedAt === state.version) continue;
    const choice = choose(state, waiting);
    if (choice) give(state, waiting.ask, waiting.asker, choice);
    else waiting.checkedAt = state.version;
  }
}

interface GiveChoice {
  readonly pack: LedgerPack;
  readonly piece: number;
  readonly mask: number;
  /** See LedgerAction. Default: 0. */
  readonly more?: number;
}

/** Maximum number of answers with several pieces at once, so that the others still find memory. */
export const MAX_LONG_ANSWERS = 4;

/**
 * Chooses the piece to give next: the first one that no node has yet, of the pack that most askers want. So all nodes
 * receive an image roughly in order, and a reader gets its last byte soon after the last piece arrived. The choice
 * covers all chunks of the piece that any asker wants, so that they leave together.
 */
export function choose(state: LedgerState, waiting: WaitingAsk): GiveChoice | undefined {
  const packs = waiting.event.entries
    .flatMap(({ pack: id, need }) => {
      const pack = state.packs.get(id);
      return pack?.wantOf(waiting.asker.id) ? [{ pack, need }] : [];
    })
    .sort((a, b) => b.pack.askers - a.pack.askers);
  for (const { pack, need } of packs) {
    for (let piece = 0; piece < need.length; piece += 1) {
      const own = pack.fresh(piece, need[piece] ?? 0);
      if (own === 0) continue;
      const fresh = pack.fresh(piece, pack.wanted(piece));
      if (!pack.isPlain) return { pack, piece, mask: fresh };
      const choice = { pack, piece, mask: partOf(fresh, state.giftGrain.chunks, own) };
      const { isFast, distrusts } = waiting.event;
      return { ...choice, more: isFast && distrusts.length === 0 ? morePieces(state, choice, need) : 0 };
    }
  }
  return undefined;
}

/**
 * Number of following pieces to add to an answer. Only if no other node wants the pack, because it would have to wait
 * for the whole answer. Long answers save CPU time and round trips.
 */
function morePieces(state: LedgerState, { pack, piece, mask }: GiveChoice, need: PieceMasks): number {
  let longAnswers = 0;
  for (const { gifts } of state.serving.values()) if (gifts.length > 1) longAnswers += 1;
  if (pack.askers > 1 || longAnswers >= MAX_LONG_ANSWERS || mask !== pack.ours[piece]) return 0;
  const most =
    Math.floor(Math.min(state.giftGrain.chunks / bitCount(mask), state.options.longAnswerBytes / pack.pieceBytes)) - 1;
  const isSame = (next: number): boolean => pack.ever[next] === 0 && pack.fresh(next, need[next] ?? 0) === mask;
  let more = 0;
  while (more < most && isSame(piece + more + 1)) more += 1;
  return more;
}

/** Answers an ask. Returns the gift of the first piece. */
export function give(state: LedgerState, ask: number, asker: Asker, choice: GiveChoice, why?: RegiveReason): Gift {
  const { pack, piece, mask, more = 0 } = choice;
  const { nowMs } = state;
  const gift: Gift = { ask, holder: asker.id, piece, mask, givenAtMs: nowMs, sentAtMs: undefined, isMissed: false };
  const following = Array.from({ length: more }, (_, i) => ({ ...gift, piece: piece + 1 + i }));
  const regive = pack.give(gift, nowMs, why);
  for (const next of following) pack.give(next, nowMs);
  state.waiting.delete(ask);
  asker.place = undefined;
  asker.packs.add(pack);
  state.serving.set(ask, { pack, gifts: [gift, ...following] });
  state.gives += 1 + more;
  if (regive !== undefined) state.regives[regive] += 1;
  state.actions.push({ kind: 'give', ask, pack: pack.id, piece, mask, more, regive });
  return gift;
}

/** Answers asks that have waited for `longPollMs`. */
export function answerLate(state: LedgerState): void {
  for (const waiting of state.waiting.values()) {
    if (state.nowMs - waiting.sinceMs < state.options.longPollMs) continue;
    if (waiting.checkedAt === state.version) {
      answerDry(state, waiting, lackingOf(state, waiting.event));
      continue;
    }
    let ahead = 0;
    for (const other of state.waiting.values()) if (other.place < waiting.place) ahead += 1;
    state.waiting.delete(waiting.ask);
    state.actions.push({ kind: 'wait', ask: waiting.ask, ahead });
  }
}

export function answerDry(state: LedgerState, waiting: WaitingAsk, lacking: readonly PackMasks[]): void {
  state.waiting.delete(waiting.ask);
  waiting.asker.place = undefined;
  state.actions.push({ kind: 'dry', ask: waiting.ask, lacking });
}

export function lackingOf(state: LedgerState, event: LedgerEvent & { readonly kind: 'ask' }): PackMasks[] {
  return event.entries.flatMap(({ pack: id, need }) => {
    const pack = state.packs.get(id);
    const masks = pack ? need.map((mask, piece) => mask & ~(pack.ours[piece] ?? 0)) : need;
    return isEmptyMasks(masks) ? [] : [{ pack: id, masks }];
  });
}
