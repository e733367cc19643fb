import type { PackId, PeerId } from '@quarry/content';
import type { RegiveReason } from './ledger-events.ts';
import { emptyMasks, isEmptyMasks } from './piece-masks.ts';
import type { PieceMasks } from './piece-masks.ts';

/** Chunks of a piece that are being sent to an asker, or that it has not announced yet. */
export interface Gift {
  readonly ask: number;
  readonly holder: PeerId;
  readonly piece: number;
  readonly mask: number;
  readonly givenAtMs: number;
  /** When the last byte was sent. */
  sentAtMs: number | undefined;
  /** Its receiver has sent another ask since, without these chunks. */
  isMissed: boolean;
}

const SILENT_FACTOR = 4;

export interface AskerWant {
  /** The chunks that the node needed in its last ask. */
  readonly need: PieceMasks;
  readonly have: PieceMasks;
  readonly isWanting: boolean;
  /** Pieces with needed chunks that another node has or was given, and since when each ask has named them. */
  readonly deniedSinceMs: ReadonlyMap<number, number>;
}

export interface WantNews {
  readonly tookMs: readonly number[];
  readonly hasGained: boolean;
  /** Gifts that were sent to the asker and that it does not have. */
  readonly missed: readonly Gift[];
}

/**
 * The state of one pack in the ledger: what this seeder has, what it gave to which node, and what these nodes announced
 * since.
 */
export class LedgerPack {
  readonly id: PackId;
  ours: PieceMasks;
  /** No chunk is compressed, so a piece can be sent in parts. */
  isPlain = false;
  /** Size of the largest piece. */
  pieceBytes: number = Infinity;
  /** Given, and not announced by the receiver yet. */
  readonly given: PieceMasks;
  /** Given at some time, and announced by an asker that is still connected. */
  readonly held: PieceMasks;
  /** Given at some time. */
  readonly ever: PieceMasks;
  readonly #wants = new Map<PeerId, AskerWant>();
  /** Number of askers that need some of the pack. The pack with the most askers goes first. */
  askers = 0;
  readonly #gifts = new Map<number, Gift[]>();
  /** Per piece, the asker that each chunk was last given to. */
  readonly #receivers = new Map<number, readonly { readonly peer: PeerId; readonly mask: number }[]>();
  /** When each piece was last sent or announced. */
  readonly #settledAtMs: Float64Array;
  readonly #losses = new Map<number, RegiveReason>();

  constructor(id: PackId, pieceCount: number) {
    this.id = id;
    this.ours = emptyMasks(pieceCount);
    this.given = emptyMasks(pieceCount);
    this.held = emptyMasks(pieceCount);
    this.ever = emptyMasks(pieceCount);
    this.#settledAtMs = new Float64Array(pieceCount).fill(-Infinity);
  }

  /** The chunks of `need` that this seeder has and that no other node has or was given. */
  fresh(piece: number, need: number): number {
    return need & (this.ours[piece] ?? 0) & ~(this.given[piece] ?? 0) & ~(this.held[piece] ?? 0);
  }

  /**
   * The chunks of `need` that another node should have had for `afterMs`, but that are still requested. A receiver that
   * has not asked again may still be busy with them, and gets more time.
   */
  overdue(piece: number, need: number, nowMs: number, afterMs: number): number {
    if (nowMs - (this.#settledAtMs[piece] ?? 0) < afterMs) return 0;
    for (const { sentAtMs, isMissed } of this.#gifts.get(piece) ?? []) {
      if (sentAtMs === undefined || (!isMissed && nowMs - sentAtMs < SILENT_FACTOR * afterMs)) return 0;
    }
    return need & (this.ours[piece] ?? 0) & ((this.given[piece] ?? 0) | (this.held[piece] ?? 0));
  }

  /** The chunks of a piece that any current asker needs. */
  wanted(piece: number): number {
    let mask = 0;
    for (const want of this.#wants.values()) if (want.isWanting) mask |= want.need[piece] ?? 0;
    return mask;
  }

  wantOf(asker: PeerId): AskerWant | undefined {
    return this.#wants.get(asker);
  }

  /**
   * Takes what an asker needs and has. Returns how long ago the gifts were sent that it announces for the first time,
   * and whether it received any other chunk, requested here or not. On a slow link other nodes announce chunks long
   * before they arrive.
   */
  setWant(
    asker: PeerId,
    { need, have }: { readonly need: PieceMasks; readonly have: PieceMasks },
    nowMs: number,
  ): WantNews {
    const tookMs: number[] = [];
    const missed: Gift[] = [];
    const before = this.#wants.get(asker);
    const gifts = this.giftsTo(asker);
    const hasGained = before !== undefined && hasOtherChunks(have, before.have, gifts);
    const isWanting = !isEmptyMasks(need);
    this.askers += Number(isWanting) - Number(before?.isWanting ?? false);
    for (const gift of gifts) {
      if (gift.sentAtMs === undefined) continue;
      if ((gift.mask & ~(have[gift.piece] ?? 0)) !== 0) {
        gift.isMissed = true;
        missed.push(gift);
        continue;
      }
      tookMs.push(nowMs - gift.sentAtMs);
      this.#settledAtMs[gift.piece] = nowMs;
      this.#drop(gift);
    }
    const { held, ever, given } = this;
    const deniedSinceMs = new Map<number, number>();
    for (let piece = 0; piece < have.length; piece += 1) {
      if (ever[piece] === 0) continue;
      held[piece] = (held[piece] ?? 0) | ((have[piece] ?? 0) & (ever[piece] ?? 0));
      const denied = (need[piece] ?? 0) & ((given[piece] ?? 0) | (held[piece] ?? 0));
      if (denied !== 0) deniedSinceMs.set(piece, before?.deniedSinceMs.get(piece) ?? nowMs);
    }
    this.#wants.set(asker, { need, have, isWanting, deniedSinceMs });
    return { tookMs, hasGained, missed };
  }

  /** The asker needs nothing of the pack for now. Its chunks still count. */
  endWant(asker: PeerId): void {
    const want = this.#wants.get(asker);
    if (!want?.isWanting) return;
    this.askers -= 1;
    this.#wants.set(asker, { ...want, isWanting: false, deniedSinceMs: new Map() });
  }

  /** The chunks of `need` whose last receiver is one of these peers. */
  lastGivenTo(peers: ReadonlySet<PeerId>, piece: number, need: number): number {
    let given = 0;
    for (const { peer, mask } of this.#receivers.get(piece) ?? []) if (peers.has(peer)) given |= mask;
    return given & need & (this.ours[piece] ?? 0);
  }

  /** Whether the gift was neither announced nor lost. */
  isOpen(gift: Gift): boolean {
    return this.#gifts.get(gift.piece)?.includes(gift) ?? false;
  }

  /**
   * Records a gift. Returns the reason if some of the chunks were given before. `why`: the reason, if the caller knows
   * it.
   */
  give(gift: Gift, nowMs: number, why?: RegiveReason): RegiveReason | undefined {
    const { piece, mask } = gift;
    const isAgain = ((this.ever[piece] ?? 0) & mask) !== 0;
    const reason = isAgain ? (why ?? this.#losses.get(piece) ?? this.#whyOverdue(piece, mask)) : undefined;
    this.#losses.delete(piece);
    const receivers = (this.#receivers.get(piece) ?? [])
      .map((other) => ({ ...other, mask: other.mask & ~mask }))
      .filter((other) => other.mask !== 0);
    this.#receivers.set(piece, [...receivers, { peer: gift.holder, mask }]);
    // These chunks have a new receiver, so earlier ones need not announce them any more.
    const others = (this.#gifts.get(piece) ?? []).filter((other) => (other.mask & ~mask) !== 0);
    this.#gifts.set(piece, [...others, gift]);
    this.ever[piece] = (this.ever[piece] ?? 0) | mask;
    this.given[piece] = (this.given[piece] ?? 0) | mask;
    this.#settledAtMs[piece] = nowMs;
    return reason;
  }

  sent(gift: Gift, nowMs: number): void {
    gift.sentAtMs = nowMs;
    this.#settledAtMs[gift.piece] = nowMs;
  }

  /** The gift did not arrive, so its chunks can be given to another node. */
  lose(gift: Gift, reason: RegiveReason): void {
    if (!this.isOpen(gift)) return;
    this.#drop(gift);
    this.#losses.set(gift.piece, reason);
  }

  giftsTo(holder: PeerId): Gift[] {
    const found: Gift[] = [];
    for (const gifts of this.#gifts.values()) for (const gift of gifts) if (gift.holder === holder) found.push(gift);
    return found;
  }

  /** Forgets what an asker needed and had. */
  removeAsker(asker: PeerId, reason: RegiveReason): void {
    const want = this.#wants.get(asker);
    if (!want) return;
    this.endWant(asker);
    this.#wants.delete(asker);
    for (let piece = 0; piece < this.held.length; piece += 1) {
      if (((this.held[piece] ?? 0) & (want.have[piece] ?? 0)) === 0) continue;
      let held = 0;
      for (const other of this.#wants.values()) held |= other.have[piece] ?? 0;
      held &= this.ever[piece] ?? 0;
      if (held !== this.held[piece]) this.#losses.set(piece, reason);
      this.held[piece] = held;
    }
  }

  #whyOverdue(piece: number, mask: number): RegiveReason {
    if (((this.given[piece] ?? 0) & mask) !== 0) return 'unshown';
    return ((this.held[piece] ?? 0) & mask) !== 0 ? 'unserved' : 'holderGone';
  }

  #drop(gift: Gift): void {
    const { piece } = gift;
    const gifts = (this.#gifts.get(piece) ?? []).filter((other) => other !== gift);
    if (gifts.length === 0) this.#gifts.delete(piece);
    else this.#gifts.set(piece, gifts);
    this.given[piece] = gifts.reduce((given, other) => given | other.mask, 0);
  }
}

/** Whether `have` contains chunks that are neither in `before` nor in one of the gifts. */
function hasOtherChunks(have: PieceMasks, before: PieceMasks, gifts: readonly Gift[]): boolean {
  for (let piece = 0; piece < have.length; piece += 1) {
    let gained = (have[piece] ?? 0) & ~(before[piece] ?? 0);
    if (gained === 0) continue;
    for (const gift of gifts) if (gift.piece === piece) gained &= ~gift.mask;
    if (gained !== 0) return true;
  }
  return false;
}
