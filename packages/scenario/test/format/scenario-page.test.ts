import { readFileSync } from 'node:fs';
import { expect, test } from 'vitest';
import { boundOf, expandScenario, scenarioFrom } from '../../src/index.ts';
import { expectValidStorm } from '../valid-storm.ts';

const page = readFileSync(new URL('../../../../docs/load-harness.md', import.meta.url), 'utf8');
const [first = '', second = ''] = page.match(/(?<=```toml\n).*?(?=```)/gs) ?? [];

test('the first example scenario in docs/load-harness.md has the lower bound shown on that page', () => {
  const storm = expandScenario(scenarioFrom(first, 'example.toml'), { seed: 1, scale: 1 / 100, link: 100e6 / 8 });
  expectValidStorm(storm);
  expect(page).toContain(`bound ${(boundOf(storm).boundMs / 1000).toFixed(2)} s`);
});

test('the second example in docs/load-harness.md is a valid scenario', () => {
  const storm = expandScenario(scenarioFrom(second, 'example.toml'), { seed: 1 });
  expectValidStorm(storm);
  expect(storm.hosts).toHaveLength(200);
  expect(storm.zones).toHaveLength(10);
  expect(storm.faults.filter(({ kind }) => kind === 'restart')).toHaveLength(20);
  expect(boundOf(storm).uniqueBytes).toBeGreaterThan(0);
});
