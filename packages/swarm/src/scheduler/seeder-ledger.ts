import type { PackId, PeerId } from '@quarry/content';
import type { Random } from '@quarry/runtime';
import {
  answerDry,
  answerLate,
  choose,
  give,
  lackingOf,
  serveWaiting,
  askerFor,
  forgetGone,
  removeAsker,
} from './ledger-state.ts';
import { ledgerDefaults } from './ledger-events.ts';
import type { LedgerAction, LedgerEvent, LedgerOptions, LedgerStatus, RegiveReason } from './ledger-events.ts';
import { LedgerPack } from './ledger-pack.ts';
import type { Gift } from './ledger-pack.ts';
import type { Asker, LedgerState, WaitingAsk } from './ledger-state.ts';
import type { Sample } from './leave-watch.ts';
import { bitCount } from './piece-masks.ts';
import { pickIndex } from './scheduler-state.ts';
import { createGiftGrain } from './piece-grain.ts';
import { createSeederSlots } from './sender-slots.ts';
import { createSmoothed } from './link-pace.ts';

/**
 * Super-seeding: each node keeps one ask open, and the seeder answers it with a piece that no node has yet. The nodes
 * then exchange the pieces, so each byte crosses the link of the image store once. Packs that most nodes want go first.
 * A piece is given again only if its holder left, the answer did not arrive, or nodes still ask for it long after it
 * was sent. The reasons are counted.
 */
export interface SeederLedger {
  handle(event: LedgerEvent, nowMs: number): readonly LedgerAction[];
  /** Time at which to send `tick` if no other event comes before. */
  wakeAtMs(): number | undefined;
  /** A random chunk that the asker claims to have and that this seeder can compare. Undefined: none. */
  sampleOf(asker: PeerId, random: Random): Sample | undefined;
  /** Whether the ledger has the pack. */
  knows(pack: PackId): boolean;
  status(): LedgerStatus;
}

/**
 * Maximum number of replacements that an asker has not announced yet. More than one, because the next ask is sent
 * before the last answer has arrived.
 */
const MAX_REPLACEMENTS = 4;

export function createSeederLedger(options: Partial<LedgerOptions> = {}): SeederLedger {
  const state: LedgerState = {
    options: { ...ledgerDefaults, ...options },
    packs: new Map(),
    gone: new Set(),
    askers: new Map(),
    waiting: new Map(),
    serving: new Map(),
    version: 0,
    nextPlace: 0,
    actions: [],
    nowMs: 0,
    slots: createSeederSlots({ ...ledgerDefaults, ...options }),
    showTimeMs: createSmoothed(0),
    giftGrain: createGiftGrain({ ...ledgerDefaults, ...options }.minPartChunks),
    isPaused: false,
    gives: 0,
    regives: { sendFailed: 0, holderGone: 0, unshown: 0, unserved: 0, distrusted: 0 },
  };
  return {
    handle(event, nowMs) {
      state.nowMs = nowMs;
      state.actions = [];
      take(state, event);
      serveWaiting(state);
      answerLate(state);
      forgetGone(state);
      return state.actions;
    },
    wakeAtMs() {
      let wakeMs: number | undefined;
      for (const { sinceMs } of state.waiting.values()) {
        wakeMs = Math.min(wakeMs ?? Infinity, sinceMs + state.options.longPollMs);
      }
      return wakeMs;
    },
    sampleOf(asker, random) {
      const samples = [...(state.askers.get(asker)?.packs ?? [])].flatMap((pack) =>
        [...(pack.wantOf(asker)?.have ?? [])].flatMap((have, piece) => {
          const claim = have & (pack.ours[piece] ?? 0);
          return claim === 0 ? [] : [{ node: asker, pack: pack.id, piece, mask: claim & -claim }];
        }),
      );
      return samples.length === 0 ? undefined : samples[pickIndex(random, samples.length)];
    },
    knows: (pack) => state.packs.has(pack),
    status: () => ({
      waiting: state.waiting.size,
      serving: state.serving.size,
      slots: state.slots.count,
      gives: state.gives,
      regives: { ...state.regives },
    }),
  };
}

function take(state: LedgerState, event: LedgerEvent): void {
  switch (event.kind) {
    case 'holds': {
      const known = state.packs.get(event.pack);
      const pack = known ?? new LedgerPack(event.pack, event.masks.length);
      state.packs.set(event.pack, pack);
      pack.ours = event.masks;
      if (event.isGone) state.gone.add(pack);
      else state.gone.delete(pack);
      pack.isPlain = event.isPlain ?? pack.isPlain;
      pack.pieceBytes = event.pieceBytes ?? Infinity;
      state.version += 1;
      return;
    }
    case 'ask':
      takeAsk(state, event);
      return;
    case 'plain':
      takePlain(state, event);
      return;
    case 'askEnded':
      state.waiting.delete(event.ask);
      endServing(state, event.ask, 'sendFailed');
      return;
    case 'sent': {
      const served = state.serving.get(event.ask);
      state.serving.delete(event.ask);
      if (!served) return;
      const [{ mask, givenAtMs }] = served.gifts;
      const chunks = served.gifts.length * bitCount(mask);
      for (const gift of served.gifts) served.pack.sent(gift, state.nowMs);
      state.giftGrain.sent(chunks, state.nowMs - givenAtMs);
      state.slots.sent(chunks, isShort(state), state.nowMs);
      return;
    }
    case 'sendFailed':
      endServing(state, event.ask, 'sendFailed');
      return;
    case 'peerGone':
      removeAsker(state, event.peer, 'holderGone');
      return;
    case 'pause':
      state.isPaused = event.isPaused;
      return;
    case 'tick':
  }
}

/** Whether an ask waits for a slot, and not for a piece. */
function isShort(state: LedgerState): boolean {
  for (const waiting of state.waiting.values()) if (waiting.checkedAt !== state.version) return true;
  return false;
}

function takeAsk(state: LedgerState, event: LedgerEvent & { readonly kind: 'ask' }): void {
  const asker = askerFor(state, event.asker);
  asker.lastAskMs = state.nowMs;
  forgetSilent(state);
  const named = new Set<LedgerPack>();
  const missed: Missed[] = [];
  for (const { pack: id, need, have } of event.entries) {
    const pack = state.packs.get(id);
    if (!pack || need.length !== pack.ours.length || have.length !== pack.ours.length) continue;
    named.add(pack);
    asker.packs.add(pack);
    const { tookMs, hasGained, missed: gifts } = pack.setWant(asker.id, { need, have }, state.nowMs);
    missed.push(...gifts.map((gift) => ({ pack, gift })));
    for (const showMs of tookMs) state.showTimeMs.observe(showMs);
    if (hasGained) asker.lastGainMs = state.nowMs;
  }
  if (event.arriving !== undefined) loseMissed(state, asker, missed, event.arriving);
  setNamed(asker, named);
  for (const [ask, waiting] of state.waiting) {
    if (waiting.asker !== asker) continue;
    state.waiting.delete(ask);
    state.actions.push({ kind: 'dry', ask, lacking: [] });
  }
  asker.place ??= state.nextPlace++;
  const waiting: WaitingAsk = {
    ask: event.ask,
    asker,
    event,
    place: asker.place,
    sinceMs: state.nowMs,
    checkedAt: -1,
  };
  state.waiting.set(event.ask, waiting);
  replaceDistrusted(state, asker, event);
  if (state.waiting.has(event.ask)) reclaimOverdue(state, asker, event);
  if (!state.waiting.has(event.ask)) return;
  const isNews = state.nowMs - asker.lackingReportedAtMs >= state.options.regiveAfterMs;
  if (!isNews || choose(state, waiting)) return;
  const lacking = lackingOf(state, event);
  if (lacking.length === 0 && !event.isLacking) return;
  asker.lackingReportedAtMs = state.nowMs;
  answerDry(state, waiting, lacking);
}

/** An asker wants only the packs that it has named last. */
function setNamed(asker: Asker, named: ReadonlySet<LedgerPack>): void {
  for (const pack of asker.named) if (!named.has(pack)) pack.endWant(asker.id);
  asker.named = named;
}

interface Missed {
  readonly pack: LedgerPack;
  readonly gift: Gift;
}

/**
 * Pieces that the asker was given and does not have, except those of the last `arriving` answers, were lost. They
 * can be given again now. Otherwise all nodes would wait for them at the end.
 */
function loseMissed(state: LedgerState, asker: Asker, missed: readonly Missed[], arriving: number): void {
  let leaving = 0;
  for (const { gifts } of state.serving.values()) if (gifts[0].holder === asker.id) leaving += 1;
  const latestFirst = [...missed].sort((a, b) => b.gift.givenAtMs - a.gift.givenAtMs);
  const answers = [...new Set(latestFirst.map(({ gift }) => gift.ask))];
  const lost = new Set(answers.slice(Math.max(0, arriving - leaving)));
  for (const { pack, gift } of missed) {
    if (!lost.has(gift.ask)) continue;
    pack.lose(gift, 'sendFailed');
    state.version += 1;
  }
}

/**
 * Gives the asker a piece whose last receiver is a peer that it distrusts. Without this rule, a tenth of malicious
 * nodes would hold back a tenth of all pieces until the asker gets nothing else. Other nodes are not affected. The
 * asker must announce a few such pieces before it gets more, or wait.
 */
function replaceDistrusted(state: LedgerState, asker: Asker, event: LedgerEvent & { readonly kind: 'ask' }): void {
  if (event.distrusts.length === 0 || state.isPaused || state.serving.size >= state.slots.count) return;
  const sinceMs = state.nowMs - regiveAfterMs(state);
  asker.replacements = asker.replacements.filter(({ pack, gift }) => gift.givenAtMs > sinceMs && pack.isOpen(gift));
  if (asker.replacements.length >= MAX_REPLACEMENTS) return;
  const distrusts = new Set(event.distrusts);
  for (const { pack: id, need } of event.entries) {
    const pack = state.packs.get(id);
    for (const piece of pack?.wantOf(asker.id)?.deniedSinceMs.keys() ?? []) {
      const mask = pack?.lastGivenTo(distrusts, piece, need[piece] ?? 0) ?? 0;
      if (!pack || mask === 0) continue;
      const gift = give(state, event.ask, asker, { pack, piece, mask }, 'distrusted');
      asker.replacements = [...asker.replacements, { pack, gift }];
      return;
    }
  }
}

function regiveAfterMs(state: LedgerState): number {
  return Math.max(state.options.regiveAfterMs, 4 * state.showTimeMs.mean);
}

/**
 * Gives a piece again that another node should have by now, if this asker still needs it. One piece per ask, and only
 * if the asker receives nothing from other nodes. Otherwise hosts with busy CPUs would all load the seeder.
 */
function reclaimOverdue(state: LedgerState, asker: Asker, event: LedgerEvent & { readonly kind: 'ask' }): void {
  const waitMs = regiveAfterMs(state);
  if (state.isPaused || state.nowMs - asker.lastGainMs < waitMs) return;
  for (const { pack: id, need } of event.entries) {
    const pack = state.packs.get(id);
    for (const [piece, sinceMs] of pack?.wantOf(asker.id)?.deniedSinceMs ?? []) {
      if (!pack || state.nowMs - sinceMs < waitMs) continue;
      const mask = pack.overdue(piece, need[piece] ?? 0, state.nowMs, waitMs);
      if (mask === 0 || state.serving.size >= state.slots.count) continue;
      give(state, event.ask, asker, { pack, piece, mask });
      return;
    }
  }
}

function takePlain(state: LedgerState, event: LedgerEvent & { readonly kind: 'plain' }): void {
  const pack = state.packs.get(event.pack);
  const { ask, piece, mask } = event;
  const ours = mask & (pack?.ours[piece] ?? 0);
  if (!pack || ours !== mask) {
    state.actions.push({ kind: 'dry', ask, lacking: [] });
    return;
  }
  const waitMs = regiveAfterMs(state);
  const isStuck = state.nowMs - (state.askers.get(event.asker)?.lastGainMs ?? -Infinity) >= waitMs;
  const free = pack.fresh(piece, mask) | (isStuck ? pack.overdue(piece, mask, state.nowMs, waitMs) : 0);
  if (state.isPaused || free !== mask || state.serving.size >= state.slots.count) {
    state.actions.push({ kind: 'wait', ask, ahead: state.waiting.size });
    return;
  }
  give(state, ask, askerFor(state, event.asker), { pack, piece, mask });
}

function endServing(state: LedgerState, ask: number, reason: RegiveReason): void {
  const served = state.serving.get(ask);
  if (!served) return;
  state.serving.delete(ask);
  for (const gift of served.gifts) served.pack.lose(gift, reason);
  state.version += 1;
}

/** Ignores the needs of nodes that have stopped asking, so that no one transfers chunks for them. */
function forgetSilent(state: LedgerState): void {
  for (const asker of state.askers.values()) {
    if (state.nowMs - asker.lastAskMs >= state.options.forgetAskMs && asker.named.size > 0) setNamed(asker, new Set());
  }
}
