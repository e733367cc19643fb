import { findCommand } from '@quarry/rig';
import { expandScenario, scenarioFrom } from '@quarry/scenario';
import { createAria2, createDirect } from '@quarry/storm';
import { expect, it } from 'vitest';
import { describeWithNetwork } from '../setup/describe-with-network.ts';
import { describeIf } from '../setup/describe-with.ts';
import { withPreparedRun } from './support/prepared-run.ts';

const storm = expandScenario(
  scenarioFrom(
    `about = "small"
[hosts]
count = 3
link = "100Mbit/s"
[[images]]
name = "image"
size = "2MiB"
[[unshelves]]
images = "image"
`,
    'small.toml',
  ),
  { seed: 1 },
);

describeWithNetwork('download methods of the load test', () => {
  for (const method of [createDirect(), createAria2()])
    describeIf(
      method.needs.filter((command) => !findCommand(command)),
      method.name,
      () => {
        it('delivers an identical image to every host, and twice to one host', ({ signal }) =>
          withPreparedRun(storm, method, { signal }, async ({ attempt, network, unshelve }) => {
            expect(await Promise.all([0, 1, 2, 2].map(unshelve))).toEqual([0, 0, 0, 0]);
            for (const { pid } of attempt.processes()) expect(() => process.kill(pid, 0)).not.toThrow();
            expect(await network.originOutBytes({ signal })).toBeGreaterThan(2 * 2 ** 20);
          }));
      },
    );
});
