import { expectedToFinish } from '../expected-to-finish.ts';
import type { BrokenInvariant, Simulate } from '../simulation.ts';
import { randomStorm } from './random-storm.ts';

/** The result of simulating the random scenario of one seed. */
export interface ChaosOutcome {
  readonly seed: number;
  readonly unshelves: number;
  readonly expectedToFinish: number;
  readonly finished: number;
  readonly events: number;
  readonly broken: readonly BrokenInvariant[];
  /** The stack trace, if the simulation threw an error instead of returning a result. */
  readonly crash?: string | undefined;
}

export interface ChaosOptions {
  readonly fromSeed: number;
  readonly runs: number;
  /** The search stops after this many seeds have failed. */
  readonly maxFailures: number;
  readonly signal: AbortSignal;
  /** Called after each run. */
  readonly onOutcome?: (outcome: ChaosOutcome, summary: ChaosSummary) => void;
}

export interface ChaosSummary {
  readonly fromSeed: number;
  runs: number;
  unshelves: number;
  expectedToFinish: number;
  finished: number;
  events: number;
  readonly failures: ChaosOutcome[];
}

/** A run is reported as crashed if virtual time has not advanced for more than this many `onProgress` calls. */
const MAX_STUCK_CALLS = 20;

/**
 * Simulates the random scenario of one seed. An error thrown by the simulation is reported in `crash`.
 * @throws the signal's reason if the signal aborts
 */
export async function runSeed(simulate: Simulate, seed: number, signal?: AbortSignal): Promise<ChaosOutcome> {
  const storm = randomStorm(seed);
  const outcome = { seed, unshelves: storm.unshelves.length };
  let lastMs = -1;
  let stuckCalls = 0;
  const onProgress = (virtualMs: number): void => {
    stuckCalls = virtualMs === lastMs ? stuckCalls + 1 : 0;
    lastMs = virtualMs;
    if (stuckCalls > MAX_STUCK_CALLS) throw new Error(`virtual time is stuck at ${virtualMs} ms`);
  };
  try {
    const { report, events, broken } = await simulate(storm, { signal, onProgress });
    const { finished } = report;
    return { ...outcome, expectedToFinish: report.expectedToFinish, finished, events, broken };
  } catch (error) {
    signal?.throwIfAborted();
    const crash = error instanceof Error ? (error.stack ?? error.message) : String(error);
    return { ...outcome, expectedToFinish: expectedToFinish(storm).size, finished: 0, events: 0, broken: [], crash };
  }
}

/** Whether the run violated an invariant or crashed. */
export function hasFailed({ broken, crash }: ChaosOutcome): boolean {
  return broken.length > 0 || crash !== undefined;
}

/** Simulates consecutive seeds, starting at `fromSeed`. If the signal aborts, returns the results so far. */
export async function runChaos(simulate: Simulate, options: ChaosOptions): Promise<ChaosSummary> {
  const { fromSeed, runs, maxFailures, signal, onOutcome } = options;
  const sums = { runs: 0, unshelves: 0, expectedToFinish: 0, finished: 0, events: 0 };
  const summary: ChaosSummary = { fromSeed, ...sums, failures: [] };
  for (let seed = fromSeed; seed < fromSeed + runs && summary.failures.length < maxFailures; seed += 1) {
    const outcome = await runSeed(simulate, seed, signal).catch((error: unknown) => {
      if (!signal?.aborted) throw error;
    });
    if (!outcome) break;
    summary.runs += 1;
    for (const name of ['unshelves', 'expectedToFinish', 'finished', 'events'] as const) summary[name] += outcome[name];
    if (hasFailed(outcome)) summary.failures.push(outcome);
    onOutcome?.(outcome, summary);
  }
  return summary;
}
