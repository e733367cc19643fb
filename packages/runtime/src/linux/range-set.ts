/** A part of a range that was added to a `RangeSet`. `to` is exclusive. */
export interface AddedPart {
  readonly from: number;
  readonly to: number;
  /** False if the set already contained this part. */
  readonly isNew: boolean;
}

/** A set of byte offsets, stored as disjoint ranges in ascending order. */
export class RangeSet {
  readonly #ranges: { readonly from: number; readonly to: number }[] = [];

  /** Adds a non-empty range, and returns its parts in ascending order. */
  add(from: number, to: number): AddedPart[] {
    const first = this.#findFirstReaching(from);
    const parts: AddedPart[] = [];
    let at = from;
    const advance = (end: number, isNew: boolean): void => {
      if (end <= at) return;
      parts.push({ from: at, to: end, isNew });
      at = end;
    };
    const merged = { from, to };
    let next = first;
    for (let range; (range = this.#ranges[next]) && range.from <= to; next += 1) {
      advance(range.from, true);
      advance(Math.min(range.to, to), false);
      merged.from = Math.min(merged.from, range.from);
      merged.to = Math.max(merged.to, range.to);
    }
    advance(to, true);
    this.#ranges.splice(first, next - first, merged);
    return parts;
  }

  /** Returns the index of the first range that ends at or after `offset`. */
  #findFirstReaching(offset: number): number {
    let low = 0;
    let high = this.#ranges.length;
    while (low < high) {
      const middle = (low + high) >> 1;
      const range = this.#ranges[middle];
      if (range && range.to < offset) low = middle + 1;
      else high = middle;
    }
    return low;
  }
}
