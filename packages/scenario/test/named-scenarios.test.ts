import { describe, expect, test } from 'vitest';
import { boundOf, expandScenario, loadScenario, scenarioNames } from '../src/index.ts';
import { expectValidStorm } from './valid-storm.ts';

describe('built-in scenarios', () => {
  const names = scenarioNames().map(({ name }) => name);

  test('include all required benchmark scenarios', () => {
    const displayed = ['same-image', 'fast-origin', 'distinct-snapshots', 'warm-base', 'shelved'];
    displayed.push('unread-image', 'staggered', 'mixed-speed', 'rack-aware', 'killed', 'no-seeder', 'small-image');
    expect(names).toEqual(expect.arrayContaining([...displayed, 'origin-down', 'malicious-peers', 'mass-unshelve']));
  });

  test.each(names)('scenario %s expands to a valid workload that is identical for the same seed', (name) => {
    const scenario = loadScenario(name);
    const storm = expandScenario(scenario, { seed: 7, hosts: 20 });
    expectValidStorm(storm);
    expect(storm.hosts).toHaveLength(20);
    expect(expandScenario(loadScenario(name), { seed: 7, hosts: 20 })).toEqual(storm);
    const { boundMs } = boundOf(storm);
    expect(boundMs).toBeGreaterThan(0);
    expect(storm.limitMs).toBeGreaterThan(boundMs);
  });

  test.each(names)('the lower bound of scenario %s drops to a tenth when the link rate is ten times higher', (name) => {
    const scenario = loadScenario(name);
    const slow = boundOf(expandScenario(scenario, { seed: 7, hosts: 20, link: 125e6 }));
    const fast = boundOf(expandScenario(scenario, { seed: 7, hosts: 20, link: 1250e6 }));
    expect(fast.boundMs).toBeCloseTo(slow.boundMs / 10, 6);
    expect(fast.uniqueBytes).toBe(slow.uniqueBytes);
  });
});
