// Measures how long 1,000 new hosts take to obtain their certificates from one seeder and join its cluster.
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { showStatus } from '@quarry/daemon';
import { createIdentity, parseJoinToken } from '@quarry/network';
import { createCluster, pollUntilSolved, runToEnd } from '@quarry/rig';
import { createLifecycle, createSemaphore, systemClock as clock, systemRandom } from '@quarry/runtime';
import { waitForAdmission } from '../packages/daemon/src/features/join/obtain-key.ts';
import type { Bench } from './bench.ts';
import { installedBuild, NO_RAW_IMAGES } from './installed-build.ts';
import { startScriptedHost } from './tracker/scripted-host.ts';

const HOSTS = 1000;
/** All simulated hosts share one thread, so more concurrent joins would make them time out. */
const MAX_CONCURRENT_JOINS = 50;
const POLL = { everyMs: 250, limitMs: 60_000 };

export const joins: Bench = {
  about: `time for ${HOSTS} scripted hosts to join a real seeder`,
  parts: [],
  async run({ directory, notify, signal }) {
    const lifecycle = createLifecycle();
    try {
      const build = await installedBuild({ directory, signal });
      const cluster = await createCluster(build);
      lifecycle.onClose('the seeder', () => cluster.stop());
      const image = join(directory, 'small.img');
      await writeFile(image, 'A seeder needs an image.');
      const { process: seeder } = await cluster.startSeeder([image], [NO_RAW_IMAGES]);
      const shown = await runToEnd([process.execPath, build.script, 'join', '--show', `--socket=${seeder.socket}`], {
        signal,
      });
      const token = parseJoinToken(shown.stdout.trim().replace('quarry join ', ''));

      const counts = { messages: 0, segments: 0, lostSessions: 0 };
      const joinHost = async (name: string): Promise<void> => {
        const identity = await createIdentity(systemRandom);
        const credentials = await waitForAdmission(token, { identity, name, zone: '' }, { clock, signal });
        if ('clusterKey' in credentials)
          throw new Error('the seeder sent the cluster key to a node, which must not receive it');
        const host = await startScriptedHost({ credentials, address: seeder.address, counts });
        lifecycle.onClose(name, () => host.close());
      };
      notify(`joining ${HOSTS} hosts, ${MAX_CONCURRENT_JOINS} at a time`);
      const before = await seeder.usage();
      const beganMs = clock.now();
      const slots = createSemaphore(MAX_CONCURRENT_JOINS);
      const names = Array.from({ length: HOSTS }, (_, number) => `host-${number}`);
      const outcomes = await Promise.allSettled(names.map((name) => slots.run(() => joinHost(name), { signal })));
      for (const outcome of outcomes) if (outcome.status === 'rejected') throw outcome.reason;
      await pollUntilSolved({ clock, signal }, POLL, async () => {
        const { members } = await seeder.client.call(showStatus, {}, { signal });
        return members > HOSTS ? undefined : `the cluster has only ${members} hosts`;
      });
      const seconds = (clock.now() - beganMs) / 1000;
      const seederCpuSeconds = (await seeder.usage()).cpuSeconds - before.cpuSeconds;
      const cost = `The seeder used ${seederCpuSeconds.toFixed(1)} s of CPU time.`;
      return {
        text: `${HOSTS} hosts joined in ${seconds.toFixed(1)} s. ${cost}`,
        stats: { seconds, seederCpuSeconds },
      };
    } finally {
      await lifecycle.close();
    }
  },
};
