// Checks the performance targets in docs/harness-internals.md for shelved snapshots and for images that no seeder has read.
import { deltaBytesOf, expandScenario, fileBytesOf, loadScenario, unreadImagesOf } from '@quarry/scenario';
import type { ExpandOptions, Storm, StormFault } from '@quarry/scenario';
import { describe, expect, test } from 'vitest';
import type { SimulationResult } from '../../src/simulation.ts';
import { simulate } from '../../src/world/simulate.ts';

const MIB = 2 ** 20;
/** The default link rate and image scale of `npm run storm`. */
const small = { link: 2.5e6, scale: 1 / 32 };

/** Simulates a built-in scenario, and asserts that all unshelves finish. */
async function runScenario(
  name: string,
  options: Partial<ExpandOptions>,
  more: StormFault[] = [],
): Promise<SimulationResult & { readonly storm: Storm }> {
  const storm = expandScenario(loadScenario(name), { seed: 1, ...options });
  const result = await simulate({ ...storm, faults: [...storm.faults, ...more] }, {});
  expect(result.broken).toEqual([]);
  expect(result.report.finished).toBe(storm.unshelves.length);
  return { ...result, storm };
}

describe('unshelving snapshots that other hosts have shelved', () => {
  test('finishes within 1.3x the lower bound on 100 hosts, reading almost nothing from Glance', async () => {
    const { report, shelved } = await runScenario('shelved', { hosts: 100 });
    const changedBytes = 100 * (123 + 205 + 328) * MIB;
    // Every host has the base image, because it holds replicas.
    expect(shelved).toMatchObject({ baseImageBytes: 0, changedBytes, lostBytes: 0 });
    expect(report.originBytes).toBeLessThan(0.02 * changedBytes);
    expect(report.ratio).toBeGreaterThan(1);
    expect(report.ratio).toBeLessThan(1.3);
  }, 600_000);

  test.each([1, 2, 3])(
    'reads only the base image and the snapshots whose replicas are all on dead hosts from the Glance store (seed %i)',
    async (seed) => {
      for (const name of ['shelved', 'shelved-dead-hosts']) {
        const { report, shelved, storm } = await runScenario(name, { ...small, seed });
        const { lostBytes = 0, changedBytes = 0, allowedBytes = 0 } = shelved ?? {};
        expect(lostBytes / changedBytes).toBeLessThanOrEqual(name === 'shelved' ? 0 : 0.15);
        // The simulated store sends a lost snapshot in full, including the chunks that it shares with its base image.
        const sharedBytes = unreadImagesOf(storm)
          .values()
          .reduce((sum, image) => sum + fileBytesOf(storm.images[image]) - deltaBytesOf(storm, image), 0);
        expect(report.originBytes).toBeLessThan(allowedBytes + sharedBytes);
      }
    },
  );
});

describe('an image that no seeder has read', () => {
  test.each([{}, small])(
    'transfers the image from the Glance store once, within 2.2x the lower bound (%o)',
    async (options) => {
      const { report } = await runScenario('unread-image', options);
      expect(report.originAmplification).toBeLessThan(1.05);
      expect(report.ratio).toBeGreaterThan(2);
      expect(report.ratio).toBeLessThan(2.2);
    },
  );

  test('falls back to Glance on every host if there is no seeder, or the seeder dies before signing the image', async () => {
    const dies: StormFault = { kind: 'seedersLeave', atMs: 5000, isOrderly: false };
    const options = { ...small, hosts: 5 };
    for (const { report } of [
      await runScenario('no-seeder', options),
      await runScenario('unread-image', options, [dies]),
    ])
      expect(report.originAmplification).toBeCloseTo(5, 1);
  });
});
