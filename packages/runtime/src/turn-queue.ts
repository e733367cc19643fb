import { setRecent } from './expiring-map.ts';

/** Urgent callers get this many turns in a row while others wait. So they get three quarters, and starve no caller. */
const URGENT_TURNS = 3;
/** Each owner has a token bucket, and pays one token to go before other owners. Turns in which it earns a token. */
const TURNS_PER_TOKEN = 8;
/** Capacity of an owner's token bucket. */
const MAX_TOKENS = 64;
const MAX_OWNERS = 8192;

export interface TurnOptions {
  readonly isUrgent?: boolean | undefined;
  /** Callers with the same owner share its turns. By default, a caller is its own owner. */
  readonly owner?: string | undefined;
}

/**
 * Callers that wait for a turn, in two lines: urgent ones before the others. Only the oldest urgent and the oldest
 * ordinary caller of an owner have a place in a line. An owner without tokens waits in the second line. So it gains
 * little with more callers, or if it marks them all as urgent.
 */
export class TurnQueue<Caller extends TurnOptions> {
  readonly #first = new Set<Caller>();
  readonly #others = new Set<Caller>();
  /** All callers, also those without a place, in the order of arrival. */
  readonly #callersOf = new Map<string | Caller, Set<Caller>>();
  /** The turn at which the token bucket of an owner is full again. */
  readonly #fullAtTurn = new Map<string, number>();
  #size = 0;
  #turns = 0;
  #urgentTurns = 0;

  get size(): number {
    return this.#size;
  }

  add(caller: Caller): void {
    const owner = caller.owner ?? caller;
    this.#callersOf.set(owner, (this.#callersOf.get(owner) ?? new Set<Caller>()).add(caller));
    this.#size += 1;
    this.#fillPlaceOf(caller);
  }

  /** Returns whether the caller was waiting. */
  delete(caller: Caller): boolean {
    const owner = caller.owner ?? caller;
    const callers = this.#callersOf.get(owner);
    if (!callers?.delete(caller)) return false;
    if (callers.size === 0) this.#callersOf.delete(owner);
    this.#size -= 1;
    this.#first.delete(caller);
    this.#others.delete(caller);
    this.#fillPlaceOf(caller);
    return true;
  }

  /** Counts a turn of a waiting caller. It also changes the order of a running iteration. */
  noteTurn(caller: Caller): void {
    const { owner } = caller;
    const wentFirst = this.#first.has(caller);
    this.#turns += 1;
    this.#urgentTurns = wentFirst ? this.#urgentTurns + 1 : 0;
    if (!wentFirst || owner === undefined || this.#callersOf.size === 1) return;
    const fullAtTurn = Math.max(this.#turns, this.#fullAtTurn.get(owner) ?? 0) + TURNS_PER_TOKEN;
    setRecent(this.#fullAtTurn, owner, fullAtTurn, MAX_OWNERS);
  }

  /** Yields each caller with a place once, in the order of their turns. Callers may be deleted meanwhile. */
  *[Symbol.iterator](): Generator<Caller> {
    const yielded = new Set<Caller>();
    // A deletion can give a place to another caller, in a line that the pass has left already.
    for (let before = -1; before < yielded.size; ) {
      before = yielded.size;
      for (const caller of this.#pass()) {
        if (yielded.has(caller)) continue;
        yielded.add(caller);
        yield caller;
      }
    }
  }

  *#pass(): Generator<Caller> {
    const first = this.#first.values();
    const others = this.#others.values();
    for (;;) {
      const preferred = this.#urgentTurns < URGENT_TURNS ? first : others;
      const fallback = preferred === first ? others : first;
      const caller = preferred.next().value ?? fallback.next().value;
      if (caller === undefined) return;
      yield caller;
    }
  }

  /** Gives the place of this caller's owner and kind to the oldest such caller. */
  #fillPlaceOf(caller: Caller): void {
    const callers = this.#callersOf.get(caller.owner ?? caller) ?? [];
    const next = [...callers].find(({ isUrgent }) => Boolean(isUrgent) === Boolean(caller.isUrgent));
    if (!next || this.#first.has(next) || this.#others.has(next)) return;
    (this.#goesFirst(next) ? this.#first : this.#others).add(next);
  }

  #goesFirst({ isUrgent = false, owner }: Caller): boolean {
    if (owner === undefined || this.#callersOf.size === 1) return isUrgent;
    return isUrgent && (this.#fullAtTurn.get(owner) ?? 0) - this.#turns < MAX_TOKENS * TURNS_PER_TOKEN;
  }
}
