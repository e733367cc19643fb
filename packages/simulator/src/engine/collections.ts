const FIRST_CAPACITY = 1_024;

/**
 * A min-heap of (key, tie, value), ordered by key and then by tie. With unique ties the order is total, and does not
 * depend on the history of the heap. Has four children per node, and uses typed arrays, because an object for each of
 * millions of entries would cost more than sorting.
 */
export class EntryHeap {
  size: number = 0;
  #keys: Float64Array = new Float64Array(FIRST_CAPACITY);
  #ties: Float64Array = new Float64Array(FIRST_CAPACITY);
  #values: Int32Array = new Int32Array(FIRST_CAPACITY);

  /** The key of the first entry. The heap must not be empty. */
  get firstKey(): number {
    return this.#keys[0]!;
  }

  get firstTie(): number {
    return this.#ties[0]!;
  }

  get firstValue(): number {
    return this.#values[0]!;
  }

  clear(): void {
    this.size = 0;
  }

  push(key: number, tie: number, value: number): void {
    this.append(key, tie, value);
    this.#rise(this.size - 1, key, tie, value);
  }

  /** Adds an entry without sorting. Call `order()` before reading anything. */
  append(key: number, tie: number, value: number): void {
    if (this.size === this.#keys.length) this.#grow();
    const last = this.size++;
    this.#keys[last] = key;
    this.#ties[last] = tie;
    this.#values[last] = value;
  }

  order(): void {
    for (let at = (this.size - 2) >> 2; at >= 0; at--) {
      this.#sink(at, this.#keys[at]!, this.#ties[at]!, this.#values[at]!);
    }
  }

  removeFirst(): void {
    const last = --this.size;
    if (last > 0) this.#sink(0, this.#keys[last]!, this.#ties[last]!, this.#values[last]!);
  }

  /** Raises the key of the first entry. Faster than removing and adding it. */
  raiseFirst(key: number): void {
    this.#sink(0, key, this.#ties[0]!, this.#values[0]!);
  }

  /** Removes all entries for which `keeps` returns false. */
  retain(keeps: (value: number) => boolean): void {
    let kept = 0;
    for (let at = 0; at < this.size; at++) {
      if (!keeps(this.#values[at]!)) continue;
      this.#keys[kept] = this.#keys[at]!;
      this.#ties[kept] = this.#ties[at]!;
      this.#values[kept] = this.#values[at]!;
      kept++;
    }
    this.size = kept;
    this.order();
  }

  #rise(from: number, key: number, tie: number, value: number): void {
    const keys = this.#keys;
    const ties = this.#ties;
    const values = this.#values;
    let at = from;
    while (at > 0) {
      const parent = (at - 1) >> 2;
      const parentKey = keys[parent]!;
      if (parentKey < key || (parentKey === key && ties[parent]! < tie)) break;
      keys[at] = parentKey;
      ties[at] = ties[parent]!;
      values[at] = values[parent]!;
      at = parent;
    }
    keys[at] = key;
    ties[at] = tie;
    values[at] = value;
  }

  #sink(from: number, key: number, tie: number, value: number): void {
    const keys = this.#keys;
    const ties = this.#ties;
    const values = this.#values;
    const size = this.size;
    let at = from;
    for (;;) {
      const first = (at << 2) + 1;
      if (first >= size) break;
      const end = first + 4 < size ? first + 4 : size;
      let least = first;
      let leastKey = keys[first]!;
      for (let child = first + 1; child < end; child++) {
        const childKey = keys[child]!;
        if (childKey < leastKey || (childKey === leastKey && ties[child]! < ties[least]!)) {
          least = child;
          leastKey = childKey;
        }
      }
      if (key < leastKey || (key === leastKey && tie < ties[least]!)) break;
      keys[at] = leastKey;
      ties[at] = ties[least]!;
      values[at] = values[least]!;
      at = least;
    }
    keys[at] = key;
    ties[at] = tie;
    values[at] = value;
  }

  #grow(): void {
    this.#keys = grown(this.#keys, new Float64Array(this.size * 2));
    this.#ties = grown(this.#ties, new Float64Array(this.size * 2));
    this.#values = grown(this.#values, new Int32Array(this.size * 2));
  }
}

/** Copies `from` to the beginning of `to`. */
export function grown<Numbers extends Float64Array | Int32Array>(from: Numbers, to: Numbers): Numbers {
  to.set(from);
  return to;
}

// An id is generation × SLOTS + slot. That allows 2^22 ids at once, and 2^31 uses of each slot.
const SLOTS = 4_194_304;

/**
 * Assigns small numbers that can be used as array indexes, and reuses them after their release. Old ids are recognized.
 */
export class SlotTable {
  /** All slots in use are lower than this. Arrays beside this table must have this size. */
  capacity: number = 1_024;
  #generations: Int32Array = new Int32Array(this.capacity);
  #free: Int32Array = new Int32Array(this.capacity);
  #freed = 0;
  #used = 0;

  acquire(): number {
    if (this.#freed > 0) return this.#free[--this.#freed]!;
    if (this.#used === SLOTS) throw new RangeError(`more than ${SLOTS} events or flows at once`);
    if (this.#used === this.capacity) {
      this.capacity *= 2;
      this.#generations = grown(this.#generations, new Int32Array(this.capacity));
      this.#free = grown(this.#free, new Int32Array(this.capacity));
    }
    return this.#used++;
  }

  /** Releases the slot. Its old ids are unknown from now on. */
  release(slot: number): void {
    this.#generations[slot]!++;
    this.#free[this.#freed++] = slot;
  }

  idOf(slot: number): number {
    return this.#generations[slot]! * SLOTS + slot;
  }

  /** -1 if the id is unknown or was released. */
  slotOf(id: number): number {
    if (!(id >= 0)) return -1;
    const slot = id % SLOTS;
    return slot < this.#used && this.#generations[slot] === (id - slot) / SLOTS ? slot : -1;
  }
}
