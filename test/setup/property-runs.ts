/** Fraction of the cases that expensive property tests run under plain `npm test`. Other runs and CI use every case. */
const QUICK_SHARE = 0.2;

/** Returns the number of cases to run for a CPU-intensive property test. */
export function propertyRuns(count: number): number {
  return process.env.QUARRY_QUICK_TESTS === undefined ? count : Math.ceil(count * QUICK_SHARE);
}
