// Measures the memory and CPU usage of an idle node in a cluster.
import { createCluster, memoryOf, usageOfTree } from '@quarry/rig';
import { createSemaphore, systemClock } from '@quarry/runtime';
import { median } from './bench.ts';
import type { Bench } from './bench.ts';
import { installedBuild } from './installed-build.ts';

const NODES = 20;
const MAX_CONCURRENT_STARTS = 4;
/** Longer than the timeout after which idle connections are closed. */
const IDLE_MS = 75_000;
const COUNTED_MS = 60_000;

export const memory: Bench = {
  about: `memory and CPU time of an idle node in a cluster of ${NODES}`,
  parts: [],
  async run({ directory, notify, signal }) {
    const cluster = await createCluster(await installedBuild({ directory, signal }));
    try {
      notify(`starting ${NODES} nodes`);
      const first = await cluster.startNode('node-1');
      const slots = createSemaphore(MAX_CONCURRENT_STARTS);
      const others = Array.from({ length: NODES - 1 }, (_, i) =>
        slots.run(() => cluster.startNode(`node-${i + 2}`, ['--bootstrap', first.address]), { signal }),
      );
      const nodes = [first, ...(await Promise.all(others))];
      notify(`idling for ${IDLE_MS / 1000} s`);
      const pids = nodes.map(({ process: { pid } }) => pid);
      const cpuSeconds = (): Promise<readonly number[]> =>
        Promise.all(pids.map(async (pid) => (await usageOfTree(pid)).cpuSeconds));
      await systemClock.sleep(IDLE_MS - COUNTED_MS, { signal });
      const before = await cpuSeconds();
      await systemClock.sleep(COUNTED_MS, { signal });
      const after = await cpuSeconds();
      const memories = await Promise.all(pids.map(memoryOf));
      const medianOf = (values: readonly number[]): number => Math.round(10 * median(values)) / 10;
      const stats = {
        pssMiB: medianOf(memories.map(({ pssMiB }) => pssMiB)),
        rssMiB: medianOf(memories.map(({ rssMiB }) => rssMiB)),
        privateMiB: medianOf(memories.map(({ privateMiB }) => privateMiB)),
        cpuPercent: medianOf(after.map((seconds, i) => (100_000 * (seconds - (before[i] ?? 0))) / COUNTED_MS)),
      };
      const { pssMiB, rssMiB, privateMiB, cpuPercent } = stats;
      const text = `An idle node uses ${pssMiB} MiB of memory (PSS; ${rssMiB} MiB resident, ${privateMiB} MiB private) and ${cpuPercent}% of a core.`;
      return { text, stats };
    } finally {
      await cluster.stop();
    }
  },
};
