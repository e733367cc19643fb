/** A binary min-heap of distinct items, in which any item can be removed in logarithmic time. */
export class Heap<T> {
  readonly #compare: (a: T, b: T) => number;
  readonly #items: T[] = [];
  readonly #places = new Map<T, number>();

  constructor(compare: (a: T, b: T) => number) {
    this.#compare = compare;
  }

  get first(): T | undefined {
    return this.#items[0];
  }

  /** An item's order must not change while it is in the heap. */
  add(item: T): void {
    this.#settle(item, this.#items.length);
  }

  /** Does nothing if the item is not in the heap. */
  delete(item: T): void {
    const at = this.#places.get(item);
    if (at === undefined) return;
    this.#places.delete(item);
    const last = this.#items.pop() as T;
    if (last !== item) this.#settle(last, at);
  }

  /** Moves the gap at `from` up or down to where the item belongs, and fills it. */
  #settle(item: T, from: number): void {
    const items = this.#items;
    let at = from;
    const moveGap = (to: number): void => {
      this.#place(items[to] as T, at);
      at = to;
    };
    while (at > 0 && this.#compare(item, items[(at - 1) >> 1] as T) < 0) moveGap((at - 1) >> 1);
    for (let child = 2 * at + 1; child < items.length; child = 2 * at + 1) {
      if (child + 1 < items.length && this.#compare(items[child + 1] as T, items[child] as T) < 0) child += 1;
      if (this.#compare(items[child] as T, item) >= 0) break;
      moveGap(child);
    }
    this.#place(item, at);
  }

  #place(item: T, at: number): void {
    this.#items[at] = item;
    this.#places.set(item, at);
  }
}
