import { expect, test } from 'vitest';
import { runChaos } from '../../src/chaos/run-chaos.ts';
import { simulate } from '../../src/world/simulate.ts';
import { propertyRuns } from '../../../../test/setup/property-runs.ts';

/** Avoids the low seeds, which CI already runs separately. */
const FROM_SEED = 1_000_001;
const RUNS = propertyRuns(15);

test(`${RUNS} random scenarios with random faults violate no invariants`, async ({ signal }) => {
  const summary = await runChaos(simulate, { fromSeed: FROM_SEED, runs: RUNS, maxFailures: RUNS, signal });
  expect(summary.failures).toEqual([]);
  expect(summary).toMatchObject({ runs: RUNS });
  // Enough unshelves were required to finish for the run to be meaningful.
  expect(summary.expectedToFinish).toBeGreaterThan(4 * RUNS);
});
