// Runs real daemons in network namespaces with shaped links, as the load test does. Every byte must be correct, even if
// hosts die or send corrupt data.
import { daemonScript, mainScript } from '@quarry/rig';
import { expandScenario, scenarioFrom } from '@quarry/scenario';
import { createQuarry } from '@quarry/storm';
import { expect, test } from 'vitest';
import { describeWithNetwork } from '../setup/describe-with-network.ts';
import { withPreparedRun } from './support/prepared-run.ts';

/**
 * With coverage enabled, the tests have no bundle. The load test cannot run from source, so in that case it builds its
 * own bundle.
 */
const bundle = daemonScript === mainScript ? undefined : daemonScript;

/** Four hosts in two racks, and one 4 MiB image. */
const scenario = `about = "small"
[hosts]
count = 4
link = "40Mbit/s"
[zones]
hostsPerZone = 2
[[images]]
name = "image"
size = "4MiB"
[[unshelves]]
images = "image"
`;
const storm = expandScenario(scenarioFrom(scenario, 'small.toml'), { seed: 1 });

describeWithNetwork('Quarry in the load test', () => {
  test('delivers one image to all hosts using peer transfers, and recovers after a host is killed', ({ signal }) =>
    withPreparedRun(storm, createQuarry(bundle), { signal }, async (prepared) => {
      expect(await Promise.all([0, 1, 2, 3].map((host) => prepared.unshelve(host)))).toEqual([0, 0, 0, 0]);
      const { sources, explanation, causes } = await prepared.attempt.stats({ signal });
      const total = Object.values(sources ?? {}).reduce((sum, bytes) => sum + bytes, 0);
      expect(total).toBe(4 * 4 * 2 ** 20);
      expect(sources?.peer).toBeGreaterThan(0);
      expect(explanation?.[0]).toMatch(
        /^image \(4\.00 MiB\) was downloaded to h\d in .* (Main cause of the duration: |There was no bottleneck)/,
      );
      expect(explanation?.slice(-3, -1)).toEqual(Array(2).fill(expect.stringMatching(/^h\d took .* s: ./)));
      expect(explanation?.at(-1)).toMatch(/^on average, a daemon used .* s of CPU time/);
      expect(causes?.map(({ host, image }) => `${host} ${image}`).toSorted()).toEqual(
        [0, 1, 2, 3].map((host) => `${host} image`),
      );
      const hosts = new Set(prepared.attempt.processes().map(({ host }) => host));
      expect(hosts).toEqual(new Set([0, 1, 2, 3, undefined])); // undefined is the seeder

      await prepared.attempt.fault({ kind: 'kill', host: 2, atMs: 0 }, { signal });
      expect(prepared.attempt.processes().some(({ host }) => host === 2)).toBe(false);
      await prepared.attempt.fault({ kind: 'restart', host: 2, atMs: 0, tornChunks: 0 }, { signal });
      expect(await prepared.unshelve(2)).toBe(0);
    }));

  test('writes the correct file on each host with "quarry fetch", and measures the command\'s memory', ({ signal }) =>
    withPreparedRun(storm, createQuarry(bundle, 'file'), { signal }, async (prepared) => {
      expect(await Promise.all([0, 1].map((host) => prepared.unshelve(host)))).toEqual([0, 0]);
      const withCommand = prepared.attempt.processes().filter(({ clientRssMiB = 0 }) => clientRssMiB > 0);
      expect(withCommand.map(({ host }) => host).toSorted((a = 0, b = 0) => a - b)).toEqual([0, 1]);
      expect((await prepared.attempt.stats({ signal })).causes).toHaveLength(2);
    }));
});
