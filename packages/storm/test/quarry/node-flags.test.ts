import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expandScenario, loadScenario } from '@quarry/scenario';
import { expect, test } from 'vitest';
import { defaultReads, nodeFlags, seederFlags, seederListenOf } from '../../src/quarry/node-flags.ts';

const root = join(import.meta.dirname, '../../../..');
const at = { address: '10.0.1.4' };

/** Returns the `--flag value` pairs in order. */
const pairs = (args: readonly string[]): string[] =>
  args.flatMap((arg, i) => (arg.startsWith('--') ? [`${arg} ${args[i + 1]}`] : []));

test('defaults to the Glance read limit from deploy/examples/seeder.toml', () => {
  expect(readFileSync(join(root, 'deploy/examples/seeder.toml'), 'utf8')).toContain(
    `\noriginReads = ${defaultReads}\n`,
  );
});

test('starts seeders with the settings from the README', () => {
  const settings = readFileSync(join(root, 'deploy/seeder.toml'), 'utf8');
  const storm = expandScenario(loadScenario('budget'), { seed: 1, hosts: 4, link: 2.5e6 });
  const flags = pairs(seederFlags(storm, { ...at, index: 0 }));
  expect(settings).toMatch(/^# kind = "glance"/m);
  expect(flags).toContain(`--watch ${/^# everyMs = "?(\w+)/m.exec(settings)?.[1]}`);
});

test("starts nodes on their host's address, with the scenario's rates", () => {
  const storm = expandScenario(loadScenario('budget'), { seed: 1, hosts: 4, link: 2.5e6 });
  const args = nodeFlags(storm, { ...at, host: 3 });
  expect(pairs(args)).toEqual(
    expect.arrayContaining([
      '--listen /ip4/10.0.1.4/tcp/4747',
      '--bulk-listen /ip4/10.0.1.4/tcp/4748',
      '--link-rate 20000000bit/s',
      '--origin-rate 5000000bit/s',
      '--origin-reads 8',
    ]),
  );
  expect(args).not.toContain('--zone');
  expect(args).not.toContain('--origin');
});

test('passes --zone if there are several zones, and the default read limit if the scenario sets none', () => {
  const storm = expandScenario(loadScenario('rack-aware'), { seed: 1, hosts: 40, link: 2.5e6 });
  expect(pairs(nodeFlags(storm, { ...at, host: 25 }))).toContain('--zone z1');
  const seeder = seederFlags(storm, { ...at, index: 1 });
  expect(seederListenOf({ ...at, index: 1 })).toBe('/ip4/10.0.1.4/tcp/4757');
  expect(pairs(seeder)).toEqual(expect.arrayContaining(['--zone store', '--bulk-listen /ip4/10.0.1.4/tcp/4758']));
  expect(seeder).not.toContain('--origin-rate');
  expect(pairs(seeder)).toContain(`--origin-reads ${defaultReads}`);
});

test("raises the gateway's stall timeout when many hosts share the CPUs", () => {
  const argsOf = (hosts: number): readonly string[] => {
    const storm = expandScenario(loadScenario('same-image'), { seed: 1, hosts, link: 2.5e6 });
    return pairs(nodeFlags(storm, { ...at, host: 0 }));
  };
  expect(argsOf(20).join()).not.toContain('--gateway-stall');
  expect(argsOf(200)).toContain('--gateway-stall 800s');
});
