/** Returns an exponential backoff delay, which starts at `firstMs`, doubles with each pause and is capped at `maxMs`. */
export function backoffMs(earlierPauses: number, firstMs: number, maxMs: number): number {
  return Math.min(maxMs, firstMs * 2 ** earlierPauses);
}
