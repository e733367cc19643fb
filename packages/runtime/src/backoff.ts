/** Exponential backoff: `firstMs` for the first pause, doubled for each of the `earlierPauses`, and at most `maxMs`. */
export function backoffMs(earlierPauses: number, firstMs: number, maxMs: number): number {
  return Math.min(maxMs, firstMs * 2 ** earlierPauses);
}
