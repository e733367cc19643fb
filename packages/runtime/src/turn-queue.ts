import { setRecent } from './expiring-map.ts';

/** Urgent callers get this many turns in a row while others wait. So they get three quarters, and starve no caller. */
const URGENT_TURNS = 3;
/** Each owner has a token bucket, and pays one token to go before other owners. Turns in which it earns a token. */
const TURNS_PER_TOKEN = 8;
/** Capacity of an owner's token bucket. */
const MAX_TOKENS = 64;
/** The heaviest owner gets this part of the bytes while others wait. */
const HEAVIEST_SHARE = 0.25;
/** An owner that has had more than that part waits at most this many further turns for it. */
const MAX_OWED_TURNS = 8;
/** The mean size of a turn covers about this many turns. */
const MEAN_TURNS = 64;
/** In the usage of an owner, a turn counts half after this many further turns. */
const HALF_LIFE_TURNS = 1024;
const MAX_OWNERS = 8192;

export interface TurnOptions {
  readonly isUrgent?: boolean | undefined;
  /** Callers with the same owner share its turns. By default, a caller is its own owner. */
  readonly owner?: string | undefined;
}

interface History {
  readonly lastTurn: number;
  /** The bytes that the owner has had up to `lastTurn`. Older ones count less. */
  readonly usage: number;
  /** Until all callers have had this many bytes, the owner has had more than `HEAVIEST_SHARE`. */
  readonly dueAtBytes: number;
  /** The turn at which the owner's token bucket is full again. */
  readonly fullAtTurn: number;
}

const NO_HISTORY: History = { lastTurn: -Infinity, usage: 0, dueAtBytes: 0, fullAtTurn: 0 };

/**
 * Callers that wait for a turn, in two lines: urgent ones before the others. Only the oldest urgent and the oldest
 * ordinary caller of an owner have a place in a line. An owner without tokens waits in the second line. So it gains
 * little with more callers, or if it marks them all as urgent.
 *
 * Equal turns would give an owner that always waits half of them, if the others come one after the other. So the waiting
 * owner with the highest recent usage yields to the others in the second line. That makes the shares equal over time.
 */
export class TurnQueue<Caller extends TurnOptions> {
  readonly #first = new Set<Caller>();
  readonly #others = new Set<Caller>();
  /** All callers, also those without a place, in the order of arrival. */
  readonly #callersOf = new Map<string | Caller, Set<Caller>>();
  readonly #histories = new Map<string, History>();
  #size = 0;
  #turns = 0;
  #urgentTurns = 0;
  #bytes = 0;
  #meanBytes = 0;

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
  noteTurn(caller: Caller, bytes: number): void {
    const { owner } = caller;
    const wentFirst = this.#first.has(caller);
    this.#turns += 1;
    this.#urgentTurns = wentFirst ? this.#urgentTurns + 1 : 0;
    this.#meanBytes += (bytes - this.#meanBytes) / Math.min(this.#turns, MEAN_TURNS);
    if (owner !== undefined) this.#charge(owner, bytes, wentFirst && this.#callersOf.size > 1);
    this.#bytes += bytes;
    if (wentFirst) return;
    // An owner with two places in the second line still gets one turn in a round.
    for (const other of this.#callersOf.get(owner ?? caller) ?? [])
      if (other !== caller && this.#others.delete(other)) this.#others.add(other);
  }

  #charge(owner: string, bytes: number, hasOvertaken: boolean): void {
    const before = this.#historyOf(owner);
    const owedBytes = Math.min(
      Math.max(0, before.dueAtBytes - this.#bytes),
      MAX_OWED_TURNS * Math.max(bytes, this.#meanBytes),
    );
    const tokens = bytes > this.#meanBytes ? bytes / this.#meanBytes : 1;
    const history = {
      lastTurn: this.#turns,
      usage: this.#usageOf(owner) + bytes,
      dueAtBytes: this.#bytes + owedBytes + bytes / HEAVIEST_SHARE,
      fullAtTurn: Math.max(this.#turns, before.fullAtTurn) + (hasOvertaken ? tokens * TURNS_PER_TOKEN : 0),
    };
    setRecent(this.#histories, owner, history, MAX_OWNERS);
  }

  /** Yields each caller with a place once, in the order of their turns. Callers may be deleted meanwhile. */
  *[Symbol.iterator](): Generator<Caller> {
    const yielded = new Set<Caller>();
    // A deletion can give a place to another caller, in a line that the pass has left already.
    for (let sizeBefore = Infinity; this.#size < sizeBefore; ) {
      sizeBefore = this.#size;
      for (const caller of this.#pass()) {
        if (yielded.has(caller)) continue;
        yielded.add(caller);
        yield caller;
      }
    }
  }

  *#pass(): Generator<Caller> {
    const first = this.#first.values();
    const others = this.#othersInOrder();
    for (;;) {
      const preferred = this.#urgentTurns < URGENT_TURNS ? first : others;
      const fallback = preferred === first ? others : first;
      const caller = preferred.next().value ?? fallback.next().value;
      if (caller === undefined) return;
      yield caller;
    }
  }

  *#othersInOrder(): Generator<Caller, undefined> {
    const yielding: Caller[] = [];
    for (const caller of this.#others) {
      if (this.#mustYield(caller)) yielding.push(caller);
      else yield caller;
    }
    for (const caller of yielding) if (this.#others.has(caller)) yield caller;
  }

  #mustYield({ owner }: Caller): boolean {
    if (owner === undefined || this.#historyOf(owner).dueAtBytes <= this.#bytes) return false;
    const usage = this.#usageOf(owner);
    let hasRival = false;
    for (const other of this.#callersOf.keys()) {
      if (typeof other !== 'string' || other === owner) continue;
      if (this.#usageOf(other) > usage) return false;
      hasRival = true;
    }
    return hasRival;
  }

  #usageOf(owner: string): number {
    const { usage, lastTurn } = this.#historyOf(owner);
    return usage * 0.5 ** ((this.#turns - lastTurn) / HALF_LIFE_TURNS);
  }

  #historyOf(owner: string): History {
    return this.#histories.get(owner) ?? NO_HISTORY;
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
    return isUrgent && this.#historyOf(owner).fullAtTurn - this.#turns < MAX_TOKENS * TURNS_PER_TOKEN;
  }
}
