/** Urgent callers get this many turns in a row while others wait. So they get three quarters, and starve no caller. */
const URGENT_TURNS = 3;

/** Callers that wait for a turn. Urgent ones come first, and each kind is served in the order of arrival. */
export class TurnQueue<Caller extends { readonly isUrgent?: boolean | undefined }> {
  readonly #urgent = new Set<Caller>();
  readonly #others = new Set<Caller>();
  #urgentTurns = 0;

  get size(): number {
    return this.#urgent.size + this.#others.size;
  }

  add(caller: Caller): void {
    (caller.isUrgent ? this.#urgent : this.#others).add(caller);
  }

  /** Returns whether the caller was waiting. */
  delete(caller: Caller): boolean {
    return this.#urgent.delete(caller) || this.#others.delete(caller);
  }

  /** Counts a turn. It also changes the order of a running iteration. */
  noteTurn(caller: Caller): void {
    this.#urgentTurns = caller.isUrgent ? this.#urgentTurns + 1 : 0;
  }

  /** Yields each caller once, in the order of their turns. Callers may be deleted meanwhile. */
  *[Symbol.iterator](): Generator<Caller> {
    const urgent = this.#urgent.values();
    const others = this.#others.values();
    for (;;) {
      const isUrgentNext = this.#urgentTurns < URGENT_TURNS;
      const caller = (isUrgentNext ? urgent : others).next().value ?? (isUrgentNext ? others : urgent).next().value;
      if (caller === undefined) return;
      yield caller;
    }
  }
}
