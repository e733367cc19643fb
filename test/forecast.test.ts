// The formula of `quarry plan` knows nothing of the tracker. This test notices when the two drift apart.
import { expect, test } from 'vitest';
import { noCpuCosts } from '../packages/daemon/src/features/plan/cpu-costs.ts';
import { expectedEndsMs, planDefaults } from '../packages/daemon/src/features/plan/expected-time.ts';
import { expandScenario, loadScenario } from '../packages/scenario/src/index.ts';
import { simulate } from '../packages/simulator/src/index.ts';

const MAX_ERROR = 0.25;
/** The simulator has no headers, no clients and no processors. */
const likeSimulator = { ...planDefaults, headerPart: 0, startMs: 0, endMs: 0, cpuCosts: noCpuCosts };

test.for(['same-image', 'distinct-snapshots', 'unrelated-snapshots', 'shelved', 'mixed-speed', 'staggered'])(
  'the forecast for the scenario %s is within a quarter of its simulation',
  async (name) => {
    const storm = expandScenario(loadScenario(name), { seed: 1, nodes: 8, scale: 1 / 8, link: 12.5e6 });
    const { report } = await simulate(storm, {});
    const forecastSeconds = Math.max(...expectedEndsMs(storm, [], likeSimulator)) / 1000;
    expect(Math.abs(forecastSeconds / report.makespanSeconds - 1)).toBeLessThan(MAX_ERROR);
  },
);
