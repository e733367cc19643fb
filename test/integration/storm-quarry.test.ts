// Runs real daemons in network namespaces with shaped links, as the load test does. Every byte must be correct, even if
// hosts die or send corrupt data.
import { mkdir, mkdtemp, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { createTestNetwork, daemonScript, mainScript, type TestNetwork } from '@quarry/rig';
import { createLifecycle, systemClock } from '@quarry/runtime';
import type { Lifecycle } from '@quarry/runtime';
import { expandScenario, scenarioFrom } from '@quarry/scenario';
import type { Storm } from '@quarry/scenario';
import { createQuarry, makeSourceImages, startLoadTestGlance, type MethodRun, type SourceImages } from '@quarry/storm';
import { afterAll, afterEach, beforeAll, beforeEach, expect, test } from 'vitest';
import { describeWithNetwork } from '../setup/describe-with-network.ts';

const signal = new AbortController().signal;
/**
 * With coverage enabled, the tests have no bundle. The load test cannot run from source, so in that case it builds its
 * own bundle.
 */
const bundle = daemonScript === mainScript ? undefined : daemonScript;

/** Returns a scenario with four hosts in two racks and one 4 MiB image. */
const stormOf = (more: string): Storm => {
  const text = `about = "small"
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
${more}`;
  return expandScenario(scenarioFrom(text, 'small.toml'), { seed: 1 });
};

interface PreparedRun {
  readonly attempt: MethodRun;
  readonly images: SourceImages;
  readonly network: TestNetwork;
  readonly directory: string;
  /** Unshelves an image on a host, and resolves to the number of incorrect bytes. */
  unshelve(host: number, image?: number): Promise<number>;
}

describeWithNetwork('Quarry in the load test', () => {
  let root: string;
  let lifecycle: Lifecycle;

  const prepare = async (storm: Storm, via?: 'file'): Promise<PreparedRun> => {
    const directory = await mkdtemp(join(root, 'q-'));
    const network = await createTestNetwork({ clock: systemClock, lifecycle }, { storm, signal });
    const images = await makeSourceImages(storm, { directory: join(directory, 'images'), seed: 1, signal });
    const stage = {
      storm,
      network,
      images,
      lifecycle,
      signal,
      clock: systemClock,
      directory: join(directory, 'c'),
      note: () => {},
      progress: () => {},
    };
    await mkdir(stage.directory);
    const glance = await startLoadTestGlance(stage);
    const attempt = await createQuarry(bundle, via).prepare({ ...stage, glance });
    await network.shape({ signal });
    let files = 0;
    const unshelve = async (host: number, image = 0): Promise<number> => {
      const file = join(directory, `out-${(files += 1)}`);
      await attempt.unshelve({ host, image, atMs: 0 }, file, { signal });
      return await images.countWrongBytes(image, file, { signal });
    };
    return { attempt, images, network, directory: join(directory, 'c'), unshelve };
  };

  beforeAll(async () => {
    root = await mkdtemp('/tmp/quarry-storm-test-');
  });
  beforeEach(() => {
    lifecycle = createLifecycle();
  });
  afterEach(() => lifecycle.close());
  afterAll(() => rm(root, { recursive: true, force: true, maxRetries: 3 }));

  test('delivers one image to all hosts using peer transfers, and recovers after a host is killed', async () => {
    const prepared = await prepare(stormOf(''));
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
  });

  test('writes the correct file on each host with "quarry fetch", and measures the command\'s memory', async () => {
    const prepared = await prepare(stormOf(''), 'file');
    expect(await Promise.all([0, 1].map((host) => prepared.unshelve(host)))).toEqual([0, 0]);
    const withCommand = prepared.attempt.processes().filter(({ clientRssMiB = 0 }) => clientRssMiB > 0);
    expect(withCommand.map(({ host }) => host).toSorted((a = 0, b = 0) => a - b)).toEqual([0, 1]);
    expect((await prepared.attempt.stats({ signal })).causes).toHaveLength(2);
  });
});
