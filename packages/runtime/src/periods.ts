/** Measures time that several activities share, without counting it twice. */
export interface Period {
  readonly fromMs: number;
  readonly toMs: number;
}

/** Joins the periods that overlap or touch, and returns the result in chronological order. */
export function mergePeriods(periods: readonly Period[]): Period[] {
  const merged: { fromMs: number; toMs: number }[] = [];
  for (const { fromMs, toMs } of periods.toSorted((a, b) => a.fromMs - b.fromMs)) {
    const last = merged.at(-1);
    if (last && fromMs <= last.toMs) last.toMs = Math.max(last.toMs, toMs);
    else merged.push({ fromMs, toMs });
  }
  return merged;
}

/** Returns the time that at least one of the periods covers. */
export function coveredMs(periods: readonly Period[]): number {
  return mergePeriods(periods).reduce((sum, { fromMs, toMs }) => sum + toMs - fromMs, 0);
}
