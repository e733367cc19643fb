import { setRecent } from './expiring-map.ts';

/**
 * Maximum consecutive urgent turns while others wait. Urgent callers get three quarters of the turns, and nobody
 * starves.
 */
const URGENT_TURNS = 3;
/**
 * Each owner has a token bucket that gains one token per this many turns. An urgent turn that overtakes other owners
 * costs a token.
 */
const TURNS_PER_TOKEN = 8;
/** Capacity of each owner's token bucket. */
const MAX_TOKENS = 64;
/** The fraction of bytes that the owner with the highest usage gets while others are waiting. */
const HEAVIEST_SHARE = 0.25;
/** An owner that has exceeded `HEAVIEST_SHARE` waits at most this many additional turns to make up for it. */
const MAX_OWED_TURNS = 8;
/** The approximate window, in turns, of the moving average of bytes per turn. */
const MEAN_TURNS = 64;
/** The half-life of an owner's recorded usage, in turns. */
const HALF_LIFE_TURNS = 1024;
const MAX_OWNERS = 8192;

export interface TurnOptions {
  readonly isUrgent?: boolean | undefined;
  /** Callers with the same owner share that owner's turns. By default, each caller is its own owner. */
  readonly owner?: string | undefined;
}

interface History {
  readonly lastTurn: number;
  /** Bytes granted to the owner up to `lastTurn`, with exponential decay. */
  readonly usage: number;
  /** The owner is above `HEAVIEST_SHARE` until the total bytes granted to all callers reach this value. */
  readonly dueAtBytes: number;
  /** The turn at which the owner's token bucket will be full again. */
  readonly fullAtTurn: number;
}

const NO_HISTORY: History = { lastTurn: -Infinity, usage: 0, dueAtBytes: 0, fullAtTurn: 0 };

/**
 * A fair scheduler for waiting callers, with a priority queue for urgent callers and a normal queue for the rest. A
 * turn is one grant to one caller, and an owner is a group of callers that share their turns. Only each owner's oldest
 * urgent and oldest normal caller are eligible. Overtaking other owners costs tokens, and an owner that runs out of
 * tokens is demoted to the normal queue. An owner therefore gains little by adding callers or marking them all urgent.
 *
 * With plain round-robin, an owner that is always waiting would get half of the turns if the other owners arrive one at
 * a time. To prevent this, the waiting owner with the highest recent usage yields to the others in the normal queue,
 * which equalizes the shares over time.
 */
export class TurnQueue<Caller extends TurnOptions> {
  readonly #first = new Set<Caller>();
  readonly #others = new Set<Caller>();
  /** All callers by owner, in order of arrival, including those that are not eligible yet. */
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

  /** Removes a caller, and returns whether it was waiting. */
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

  /** Records that a waiting caller was granted `bytes`. This also affects the order of an iteration in progress. */
  noteTurn(caller: Caller, bytes: number): void {
    const { owner } = caller;
    const wentFirst = this.#first.has(caller);
    this.#turns += 1;
    this.#urgentTurns = wentFirst ? this.#urgentTurns + 1 : 0;
    this.#meanBytes += (bytes - this.#meanBytes) / Math.min(this.#turns, MEAN_TURNS);
    if (owner !== undefined) this.#charge(owner, bytes, wentFirst && this.#callersOf.size > 1);
    this.#bytes += bytes;
    if (wentFirst) return;
    // An owner with two callers in the normal queue still gets only one turn per round.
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

  /** Yields each eligible caller once, in scheduling order. Callers can be deleted during iteration. */
  *[Symbol.iterator](): Generator<Caller> {
    const yielded = new Set<Caller>();
    // Repeat after deletions, which can make a caller eligible in a queue that the scan has already finished.
    for (let sizeBefore = Infinity; this.#size < sizeBefore;) {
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
    let hasCompetitor = false;
    for (const other of this.#callersOf.keys()) {
      if (typeof other !== 'string' || other === owner) continue;
      if (this.#usageOf(other) > usage) return false;
      hasCompetitor = true;
    }
    return hasCompetitor;
  }

  #usageOf(owner: string): number {
    const { usage, lastTurn } = this.#historyOf(owner);
    return usage * 0.5 ** ((this.#turns - lastTurn) / HALF_LIFE_TURNS);
  }

  #historyOf(owner: string): History {
    return this.#histories.get(owner) ?? NO_HISTORY;
  }

  /** Makes the oldest caller with the same owner and urgency as `caller` eligible. */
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
