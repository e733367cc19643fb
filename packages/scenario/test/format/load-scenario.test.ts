import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { loadScenario, scenarioFrom, ScenarioError } from '../../src/index.ts';

const smallest = `about = "x"
[hosts]
count = 2
[[images]]
name = "image"
size = "1MiB"
[[unshelves]]
images = "image"
`;

function refusal(toml: string): ScenarioError {
  try {
    scenarioFrom(toml, 'mine.toml');
  } catch (error) {
    if (error instanceof ScenarioError) return error;
    throw error;
  }
  throw new Error('expected the scenario to be rejected');
}

describe('loadScenario', () => {
  test('applies defaults to a minimal scenario file', () => {
    const scenario = scenarioFrom(smallest, 'dir/mine.toml');
    expect(scenario.name).toBe('mine');
    expect(scenario.hosts.link).toBe(125e6);
    expect(scenario.origin).toMatchObject({ rate: { unit: 'links', amount: 1 }, seeders: 1, isReadable: true });
    expect(scenario.zones).toBeUndefined();
    expect(scenario.images[0]).toMatchObject({ size: 16, count: 1, base: undefined });
  });

  test('loads a scenario file by path', () => {
    const directory = mkdtempSync(join(tmpdir(), 'quarry-scenario-'));
    try {
      writeFileSync(join(directory, 'mine.toml'), smallest);
      expect(loadScenario(join(directory, 'mine.toml')).name).toBe('mine');
      expect(() => loadScenario(join(directory, 'absent.toml'))).toThrow(/cannot read the scenario .*absent\.toml/);
    } finally {
      rmSync(directory, { recursive: true });
    }
  });

  test('lists the built-in scenarios when given an unknown name', () => {
    expect(() => loadScenario('same-imge')).toThrow(/unknown scenario "same-imge".*same-image/);
    expect(() => loadScenario('../scenarios/same-image')).toThrow(/cannot read/);
  });

  test.each([
    [
      'an unknown key',
      'link = 1\n' + smallest,
      'SCENARIO_UNKNOWN_KEY',
      /mine\.toml: unknown key link; valid keys: about, content, limit, hosts/,
    ],
    [
      'a key that belongs to another table',
      smallest + 'size = "1MiB"\n',
      'SCENARIO_UNKNOWN_KEY',
      /unshelves\[0\]\.size; valid keys: images, choose/,
    ],
    [
      'a key that belongs to another kind of fault',
      smallest + '[[faults]]\nkind = "stall"\nhosts = 1\nfactor = 2\n',
      'SCENARIO_UNKNOWN_KEY',
      /faults\[0\]\.factor; valid keys: hosts, at, until/,
    ],
    [
      'a missing required key',
      smallest.replace('count = 2', ''),
      'SCENARIO_BAD_VALUE',
      /hosts\.count is missing; it must be an integer/,
    ],
    [
      'a missing required table',
      smallest.replace(/\[\[unshelves.*/s, ''),
      'SCENARIO_BAD_VALUE',
      /unshelves is missing: add at least one \[\[unshelves\]\]/,
    ],
    [
      'an array of tables in place of a single table',
      smallest.replace('[hosts]', '[[hosts]]'),
      'SCENARIO_BAD_VALUE',
      /hosts is .*must be a table/,
    ],
    [
      'a single table in place of an array of tables',
      smallest.replace('[[images]]', '[images]'),
      'SCENARIO_BAD_VALUE',
      /images must be an array of tables: \[\[images\]\]/,
    ],
    [
      'a rate in ambiguous units',
      smallest.replace('count = 2', 'count = 2\nlink = "100 Mb/s"'),
      'SCENARIO_BAD_VALUE',
      /hosts\.link is "100 Mb\/s", but must be a rate such as/,
    ],
    [
      'an arrival time relative to the lower bound',
      smallest + 'at = "0.5T"\n',
      'SCENARIO_BAD_VALUE',
      /unshelves\[0\]\.at is "0\.5T", but must be a duration/,
    ],
    [
      'a size that is smaller than a chunk',
      smallest.replace('1MiB', '100 B'),
      'SCENARIO_BAD_VALUE',
      /images\[0\]\.size/,
    ],
    [
      'a reference to an unknown image set',
      smallest.replace('images = "image"', 'images = "imge"'),
      'SCENARIO_BAD_VALUE',
      /unshelves\[0\]\.images is "imge", but must be the name of an image set: "image"/,
    ],
    [
      'a base image set that is not defined earlier',
      smallest.replace('"1MiB"', '"1MiB"\nbase = "image"\ncommon = "50%"'),
      'SCENARIO_BAD_VALUE',
      /images\[0\]\.base .*no set is defined before this one/,
    ],
    [
      'a base image without a "common" percentage',
      smallest + '[[images]]\nname = "b"\nsize = "1MiB"\nbase = "image"\n',
      'SCENARIO_BAD_VALUE',
      /images\[1\]\.common is missing/,
    ],
    [
      'two image sets of the same name',
      smallest + '[[images]]\nname = "image"\nsize = "1MiB"\n',
      'SCENARIO_BAD_VALUE',
      /images\[1\]\.name/,
    ],
    [
      'an unread image although hosts cannot read from Glance',
      smallest + '[[images]]\nname = "new"\nsize = "1MiB"\nstate = "unread"\n[origin]\nisReadable = false\n',
      'SCENARIO_BAD_VALUE',
      /images\[1\]\.state/,
    ],
    [
      'a Glance fault although hosts cannot read from Glance',
      smallest + '[[faults]]\nkind = "originFails"\nhow = "hangs"\n[origin]\nisReadable = false\n',
      'SCENARIO_BAD_VALUE',
      /faults\[0\]\.kind .*Set origin\.isReadable = true/,
    ],
    [
      'an unknown kind of fault',
      smallest + '[[faults]]\nkind = "flood"\n',
      'SCENARIO_BAD_VALUE',
      /faults\[0\]\.kind is "flood", but must be one of kill/,
    ],
    [
      'host groups that add up to more than all hosts',
      smallest + '[[groups]]\nhosts = "60%"\nlink = "2x"\n'.repeat(2),
      'SCENARIO_BAD_VALUE',
      /groups add up to 120%/,
    ],
    ['invalid TOML', 'about = ', 'SCENARIO_UNREADABLE', /mine\.toml is not valid TOML/],
  ])('rejects a scenario file with %s', (_, toml, code, message) => {
    const error = refusal(toml);
    expect(error.code).toBe(code);
    expect(error.message).toMatch(message);
    expect(error.details['file']).toBe('mine.toml');
  });
});
