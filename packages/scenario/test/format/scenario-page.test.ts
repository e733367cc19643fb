import { readFileSync } from 'node:fs';
import { expect, test } from 'vitest';
import { boundOf, expandScenario, scenarioFrom } from '../../src/index.ts';
import { expectValidStorm } from '../valid-storm.ts';

const page = readFileSync(new URL('../../../../docs/harness-internals.md', import.meta.url), 'utf8');
const [example = ''] = page.match(/(?<=```toml\n).*?(?=```)/gs) ?? [];

test('the example in docs/harness-internals.md is a valid scenario', () => {
  const storm = expandScenario(scenarioFrom(example, 'example.toml'), { seed: 1 });
  expectValidStorm(storm);
  expect(storm.hosts).toHaveLength(200);
  expect(storm.zones).toHaveLength(10);
  expect(storm.faults.filter(({ kind }) => kind === 'restart')).toHaveLength(20);
  expect(boundOf(storm).uniqueBytes).toBeGreaterThan(0);
});
