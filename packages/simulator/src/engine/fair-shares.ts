/** Allocation rounds per step. Each round redistributes what the flows left unused in the previous one. */
const ROUNDS = 6;
const INITIAL_CAPACITY = 64;

/**
 * Divides the capacity of links among flows for one step. Links and flows are numbered in the order in which they are
 * added. The state is in flat arrays, because the objects of thousands of flows do not fit in the CPU's cache.
 */
export class FairShares {
  #linkCount = 0;
  #flowCount = 0;
  #crossingCount = 0;
  /** Indexed by link. */
  #freeBytes: Float64Array = new Float64Array(INITIAL_CAPACITY);
  #users: Int32Array = new Int32Array(INITIAL_CAPACITY);
  /** The links of flow `i` are in `#crossings`, from `#starts[i]` up to `#starts[i + 1]`. */
  #crossings: Int32Array = new Int32Array(INITIAL_CAPACITY);
  #starts: Int32Array = new Int32Array(INITIAL_CAPACITY);
  /** Indexed by flow. */
  #wanted: Float64Array = new Float64Array(INITIAL_CAPACITY);
  #granted: Float64Array = new Float64Array(INITIAL_CAPACITY);
  /** The flows that can use more bandwidth, and their shares in the current round. */
  #open: Int32Array = new Int32Array(INITIAL_CAPACITY);
  #shares: Float64Array = new Float64Array(INITIAL_CAPACITY);

  clear(): void {
    this.#linkCount = 0;
    this.#flowCount = 0;
    this.#crossingCount = 0;
  }

  /** Returns the link's number. */
  addLink(freeBytes: number): number {
    if (this.#linkCount === this.#freeBytes.length) this.#grow();
    this.#freeBytes[this.#linkCount] = freeBytes;
    return this.#linkCount++;
  }

  /** Adds a link to the path of the next flow. */
  cross(link: number): void {
    if (this.#crossingCount === this.#crossings.length) this.#grow();
    this.#crossings[this.#crossingCount++] = link;
  }

  addFlow(wantedBytes: number): void {
    const flow = this.#flowCount++;
    if (this.#flowCount === this.#starts.length) this.#grow();
    this.#starts[flow + 1] = this.#crossingCount;
    this.#wanted[flow] = wantedBytes;
    this.#granted[flow] = 0;
    this.#open[flow] = flow;
  }

  /** Returns the bytes that each flow can transfer, which are valid until `clear`. */
  allocate(): Float64Array {
    let open = this.#flowCount;
    for (let round = 0; round < ROUNDS && open > 0; round += 1) open = this.#shareOnce(open);
    return this.#granted;
  }

  /**
   * Allocates to each of the first `count` open flows an equal share of its bottleneck link, so that no link exceeds its
   * rate. Moves the flows that can still use more bandwidth to the front, and returns how many there are.
   */
  #shareOnce(count: number): number {
    const freeBytes = this.#freeBytes;
    const users = this.#users;
    const crossings = this.#crossings;
    const starts = this.#starts;
    const wanted = this.#wanted;
    const granted = this.#granted;
    const open = this.#open;
    const shares = this.#shares;
    for (let i = 0; i < count; i += 1) {
      const flow = open[i]!;
      for (let at = starts[flow]!, end = starts[flow + 1]!; at < end; at += 1) users[crossings[at]!]! += 1;
    }
    for (let i = 0; i < count; i += 1) {
      const flow = open[i]!;
      let share = wanted[flow]!;
      for (let at = starts[flow]!, end = starts[flow + 1]!; at < end; at += 1)
        share = Math.min(share, freeBytes[crossings[at]!]! / users[crossings[at]!]!);
      shares[i] = Math.max(0, share);
    }
    for (let i = 0; i < count; i += 1) {
      const flow = open[i]!;
      const share = shares[i]!;
      granted[flow]! += share;
      wanted[flow]! -= share;
      for (let at = starts[flow]!, end = starts[flow + 1]!; at < end; at += 1) {
        freeBytes[crossings[at]!]! -= share;
        users[crossings[at]!] = 0;
      }
    }
    let left = 0;
    for (let i = 0; i < count; i += 1) {
      const flow = open[i]!;
      let hasSpace = wanted[flow]! > 0;
      for (let at = starts[flow]!, end = starts[flow + 1]!; hasSpace && at < end; at += 1)
        hasSpace = freeBytes[crossings[at]!]! >= 1;
      if (hasSpace) open[left++] = flow;
    }
    return left;
  }

  #grow(): void {
    this.#freeBytes = doubled(this.#freeBytes, Float64Array);
    this.#users = doubled(this.#users, Int32Array);
    this.#crossings = doubled(this.#crossings, Int32Array);
    this.#starts = doubled(this.#starts, Int32Array);
    this.#wanted = doubled(this.#wanted, Float64Array);
    this.#granted = doubled(this.#granted, Float64Array);
    this.#open = doubled(this.#open, Int32Array);
    this.#shares = doubled(this.#shares, Float64Array);
  }
}

function doubled<T extends Float64Array | Int32Array>(array: T, Type: new (length: number) => T): T {
  const larger = new Type(2 * array.length);
  larger.set(array);
  return larger;
}
