import { mkdir, mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createTestNetwork, findCommand, whyNoTestNetwork } from '@quarry/rig';
import { createLifecycle, systemClock } from '@quarry/runtime';
import { expandScenario, scenarioFrom } from '@quarry/scenario';
import { createAria2, createDirect, makeSourceImages, startLoadTestGlance } from '@quarry/storm';
import { afterEach, describe, expect, it } from 'vitest';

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
const { signal } = new AbortController();
const why = whyNoTestNetwork();
const methods = [createDirect(), createAria2()];
const missing = methods.map(({ needs }) => needs.find((command) => findCommand(command) === undefined));

describe('download methods of the load test', () => {
  const lifecycles: ReturnType<typeof createLifecycle>[] = [];
  afterEach(async () => {
    for (const lifecycle of lifecycles.splice(0)) await lifecycle.close();
  });

  for (const [i, method] of methods.entries()) {
    const whyNot = why ?? missing[i];
    const title = `${method.name} delivers an identical image to every host, and twice to one host`;
    if (whyNot !== undefined) {
      it.skip(`needs ${whyNot.replaceAll(',', ';')}`, () => {});
      continue;
    }
    it(title, async () => {
      const lifecycle = createLifecycle();
      lifecycles.push(lifecycle);
      const directory = await mkdtemp(join(tmpdir(), 'q-'));
      lifecycle.onClose('the directory', () => rm(directory, { recursive: true, force: true }));
      const own = join(directory, 'own');
      await Promise.all([mkdir(own), mkdir(join(directory, 'received'))]);
      const options = { directory: join(directory, 'images'), seed: 1, signal } as const;
      const images = await makeSourceImages(storm, options);
      const network = await createTestNetwork({ clock: systemClock, lifecycle }, { storm, signal });
      const running = createLifecycle();
      lifecycle.onClose('the running processes', () => running.close());
      const stage = {
        storm,
        network,
        images,
        signal,
        directory: own,
        clock: systemClock,
        lifecycle: running,
        note: () => {},
        progress: () => {},
      };
      const attempt = await method.prepare({ ...stage, glance: await startLoadTestGlance(stage) });
      await network.shape({ signal });
      const file = (name: number): string => join(directory, 'received', String(name));
      const unshelves = [0, 1, 2, 2].map((host, n) =>
        attempt.unshelve({ host, image: 0, atMs: 0 }, file(n), { signal }),
      );
      await Promise.all(unshelves);
      const wrong = await Promise.all([0, 1, 2, 3].map((n) => images.countWrongBytes(0, file(n), { signal })));
      expect(wrong).toEqual([0, 0, 0, 0]);
      for (const { pid } of attempt.processes()) expect(() => process.kill(pid, 0)).not.toThrow();
      expect(await network.originOutBytes({ signal })).toBeGreaterThan(2 * 2 ** 20);
    });
  }
});
