import { hash } from 'node:crypto';
import { findMissingForFuse } from '@quarry/rig';
import { describe, expect, test } from 'vitest';
import { describeWithOpenStack } from '../openstack/describe-with-openstack.ts';
import { describeIf } from '../setup/describe-with.ts';
import { chosenModes, DEFAULT_SEEDS, hasFullSeeder, seedsOf, stepsOf } from './chosen-sequences.ts';
import { findDifference, newTally } from './find-difference.ts';
import { withDeletedImage, withSnapshot } from './repair-steps.ts';
import { withRepeatedData } from './repeated-data.ts';
import type { Tally } from './run-step.ts';
import type { Mode } from './start-hosts.ts';
import { SEQUENCE, useSites, type Sites } from './use-sites.ts';

/** Every nth sequence also runs on stock Nova to validate the model, as does every sequence that fails with Quarry. */
const STOCK_NOVA_EVERY = 5;
/** A sequence uses one core. With at least this many sequences, two run in parallel. */
const MIN_FOR_TWO_SITES = 12;
/** About one sequence in three unshelves a borrowing snapshot, so a run of this length practically always has one. */
const MIN_FOR_BORROWING = 40;

const REPAIRS = {
  'from Glance after all data directories are wiped': withSnapshot('wipe-all'),
  'after its image is deleted and its host is wiped': withDeletedImage('wipe-host'),
};

/** Defines the tests of one mode. `digest` identifies the steps for which its default seeds were chosen. */
export function describeMode(mode: Mode, digest: string): void {
  test('generates the same steps from the default seeds on every machine', () => {
    expect(hash('sha256', JSON.stringify(DEFAULT_SEEDS[mode].map(stepsOf))).slice(0, 16)).toBe(digest);
  });
  if (!chosenModes.includes(mode)) return;

  describeWithOpenStack(`random actions and faults in mode ${mode}`, () =>
    describeIf(mode === 'whole' ? [] : findMissingForFuse(), 'with Quarry', () => {
      const tally = newTally();
      const count = seedsOf(mode).length < MIN_FOR_TWO_SITES ? 1 : 2;
      for (let site = 0; site < count; site += 1)
        describe(`site ${site}`, { concurrent: true }, () => {
          const sites = useSites(mode);
          if (site === 0) testFixedSteps(mode, sites);
          const seeds = seedsOf(mode).filter((_, index) => index % count === site);
          test.for(seeds)('produces the same disks as stock Nova for seed %i', SEQUENCE, (seed) =>
            runSequence(mode, seed, sites, tally),
          );
        });
      testTotals(mode, tally);
    }),
  );
}

function testFixedSteps(mode: Mode, sites: Sites): void {
  // These recovery scenarios read the image from the seeder, so it must fit in the seeder's cache.
  const repairs = seedsOf(mode) === DEFAULT_SEEDS.lazy && !hasFullSeeder(mode) ? Object.entries(REPAIRS) : [];
  test.for(repairs)('finishes downloading a lazy file %s', SEQUENCE, async ([, steps]) => {
    const tally = newTally();
    expect(await findDifference(sites.withQuarry, steps, tally)).toBeUndefined();
    expect(tally.whileLazy).toBe(1);
  });

  // The `joined` mode combines the whole and lazy base files that the other two modes cover.
  if (mode === 'joined') return;
  test('produces the same disks as stock Nova from repeated data', SEQUENCE, async () => {
    const tally = newTally();
    expect(await findDifference(sites.withQuarry, withRepeatedData(), tally)).toBeUndefined();
    expect(tally).toMatchObject({ prepared: 2, thin: 2 });
  });
}

async function runSequence(mode: Mode, seed: number, { withQuarry, stockNova }: Sites, tally: Tally): Promise<void> {
  const steps = stepsOf(seed);
  const difference = await findDifference(withQuarry, steps, tally);
  if (difference === undefined && seed % STOCK_NOVA_EVERY !== 0) return;
  // Stock Nova runs without faults, because it would boot the stale disk left by a failed unshelve.
  const withoutFaults = steps.map((step) => ({ ...step, fault: undefined, outage: undefined }));
  const ofModel = await findDifference(stockNova, withoutFaults, newTally());
  const variables = `QUARRY_ORACLE_MODE=${mode} QUARRY_ORACLE_SEED=${seed} QUARRY_ORACLE_SEQUENCES=1`;
  const repeat = `To reproduce: ${variables} npm test -- nova-oracle`;
  if (ofModel !== undefined) throw new Error(`The model differs from stock Nova at ${ofModel}\n${repeat}`);
  if (difference !== undefined) throw new Error(`Quarry differs from stock Nova at ${difference}\n${repeat}`);
}

/** Quarry may decline to prepare a disk, for example after a fault, so check the totals rather than each sequence. */
function testTotals(mode: Mode, tally: Tally): void {
  const seeds = seedsOf(mode);
  test('the sequences cover faults, prepared disks and base files written by Quarry', () => {
    process.stdout.write(`${mode}, ${seeds.length} sequences from seed ${seeds[0]}: ${JSON.stringify(tally)}\n`);
    if (seeds !== DEFAULT_SEEDS[mode] && seeds.length < MIN_FOR_TWO_SITES) return;
    expect(tally.faults).toBeGreaterThan(0);
    if (mode !== 'joined') expect(tally.operations).toBeGreaterThan(0);
    expect(tally.refused).toBeGreaterThan(0);
    // Longer runs also shelve during node outages. Those snapshots can reach Glance without passing through a node,
    // and a seeder with a full cache cannot read them, so fewer disks are prepared.
    const preparedFraction = hasFullSeeder(mode) && seeds !== DEFAULT_SEEDS[mode] ? 1 / 3 : 1 / 2;
    expect(tally.prepared).toBeGreaterThan(tally.unshelves * preparedFraction);
    expect(tally.thin).toBeGreaterThan(0);
    expect(tally[mode === 'lazy' ? 'lazy' : 'whole']).toBeGreaterThan(tally.needed / 2);
    if (mode !== 'lazy') expect([tally.lazy, tally.damaged > 0]).toEqual([0, true]);
    expect(tally.links > 0).toBe(mode !== 'whole');
  });

  test('the sequences unshelve snapshots that borrow from a golden image', () => {
    const states = Object.keys(tally.borrowed);
    const isDefault = seeds === DEFAULT_SEEDS[mode];
    if (isDefault || seeds.length >= MIN_FOR_BORROWING) expect(states).not.toEqual([]);
    if (isDefault && mode !== 'joined') expect(states).toEqual(expect.arrayContaining(['deleted', 'unshared']));
  });
}
