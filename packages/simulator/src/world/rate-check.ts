/** The period of a given length in which most bytes were transferred. */
export interface FullestSpan {
  readonly bytes: number;
  readonly endMs: number;
}

/** Minimum duration of a flow, so that all sums below are continuous functions. */
const SHORTEST_MS = 0.001;
const SECOND_MS = 1000;

/**
 * Finds the period of a given length with the most transferred bytes. Each flow is spread evenly over its duration. So
 * the sum of bytes until t is piecewise linear, and so is the sum in a period that ends at t. The maximum is therefore
 * at a time at which a flow begins or ends, or one period later. Takes O(n log n) for n flows.
 */
export class RateCheck {
  readonly #bends: { readonly atMs: number; readonly slope: number }[] = [];

  add(fromMs: number, untilMs: number, bytes: number): void {
    if (bytes <= 0) return;
    const endMs = Math.max(untilMs, fromMs + SHORTEST_MS);
    const slope = bytes / (endMs - fromMs);
    this.#bends.push({ atMs: fromMs, slope }, { atMs: endMs, slope: -slope });
  }

  fullest(spanMs: number = SECOND_MS): FullestSpan {
    const bends = this.#bends.toSorted((a, b) => a.atMs - b.atMs);
    const ends = [...bends.map(({ atMs }) => atMs), ...bends.map(({ atMs }) => atMs + spanMs)].toSorted(
      (a, b) => a - b,
    );
    const sentUntilEnd = runningSum(bends);
    const sentUntilStart = runningSum(bends);
    let fullest: FullestSpan = { bytes: 0, endMs: 0 };
    for (const endMs of ends) {
      const bytes = sentUntilEnd(endMs) - sentUntilStart(endMs - spanMs);
      if (bytes > fullest.bytes) fullest = { bytes, endMs };
    }
    return fullest;
  }
}

/** Number of bytes until t. Must be called with ascending times. */
function runningSum(bends: readonly { readonly atMs: number; readonly slope: number }[]): (atMs: number) => number {
  let next = 0;
  let slope = 0;
  let sumMs = 0;
  let sum = 0;
  return (atMs) => {
    for (let bend = bends[next]; bend !== undefined && bend.atMs <= atMs; bend = bends[++next]) {
      sum += slope * (bend.atMs - sumMs);
      sumMs = bend.atMs;
      slope += bend.slope;
    }
    return sum + slope * (atMs - sumMs);
  };
}
