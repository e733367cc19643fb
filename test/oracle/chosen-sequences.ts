// The modes and sequences that the QUARRY_ORACLE_* variables select. See test/integration/nova-oracle.test.ts.
import { createPrng } from '../corpus/prng.ts';
import { addOutages } from './generate-operations.ts';
import { generateSteps } from './generate-steps.ts';
import { itemOf, OUTAGES, type Step } from './model.ts';
import { MODES, type Mode } from './start-hosts.ts';

/**
 * The seeds used when neither QUARRY_ORACLE_SEED nor QUARRY_ORACLE_SEQUENCES is set. Each of the two large seeds
 * unshares and deletes golden images while snapshots borrow from them, and shelves an instance that has lost access.
 */
export const DEFAULT_SEEDS: Record<Mode, readonly number[]> = {
  whole: [1, 2, 11, 28_336],
  joined: [4, 15, 22],
  lazy: [6, 22, 26_216],
};
const { QUARRY_ORACLE_MODE: chosenMode, QUARRY_ORACLE_SEED: first, QUARRY_ORACLE_SEQUENCES: count } = process.env;
export const chosenModes = MODES.filter((mode) => mode === (chosenMode ?? mode));
if (chosenModes.length === 0) throw new Error(`QUARRY_ORACLE_MODE must be one of ${MODES.join(', ')}`);
export const seedsOf = (mode: Mode): readonly number[] =>
  first === undefined && count === undefined
    ? DEFAULT_SEEDS[mode]
    : Array.from({ length: Number(count ?? DEFAULT_SEEDS[mode].length) }, (_, index) => Number(first ?? 1) + index);
export const hasFullSeeder = (mode: Mode): boolean => mode === 'joined' || process.env.QUARRY_ORACLE_FULL === '1';

/**
 * Generates a sequence in which two actions start while the node is down. Sequences for the default seeds contain no
 * outages, because a separate test covers every kind of outage.
 */
export function stepsOf(seed: number): readonly Step[] {
  if (Object.values(DEFAULT_SEEDS).flat().includes(seed)) return generateSteps(seed);
  const draws = createPrng(seed, 2);
  const drawOutage = () => itemOf(OUTAGES, draws.below(OUTAGES.length));
  return addOutages(generateSteps(seed), [drawOutage(), drawOutage()], draws);
}
