import { expect, test } from 'vitest';
import { runChaos } from '../../src/chaos/run-chaos.ts';
import { simulate } from '../../src/world/simulate.ts';
import { propertyRuns } from '../../../../test/setup/property-runs.ts';

/** Others than the first ones, which continuous integration runs by themselves. */
const FROM_SEED = 1_000_001;
const RUNS = propertyRuns(15);

test(`${RUNS} storms with whatever can go wrong break no rule`, async ({ signal }) => {
  const summary = await runChaos(simulate, { fromSeed: FROM_SEED, runs: RUNS, maxFailures: RUNS, signal });
  expect(summary.failures).toEqual([]);
  expect(summary).toMatchObject({ runs: RUNS });
  // The storms were difficult enough to prove something.
  expect(summary.expectedToFinish).toBeGreaterThan(4 * RUNS);
});
