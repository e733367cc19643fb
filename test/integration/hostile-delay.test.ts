// Whatever one of six hosts does, each honest download must take at most 1.5x its normal time plus ten seconds. Both
// times are measured on the same daemons, whose rate limits determine the speed. QUARRY_DELAY_MIB sets the image size,
// and QUARRY_DELAY_RATE sets the limits in bytes per second.
//
// Real hosts have their own CPUs, but these daemons share them with the attacker and with other tests. Time spent
// waiting for a CPU is therefore excluded, while time spent working for the attacker is included.
import { readFileSync } from 'node:fs';
import type { GatewayNode, Member } from '@quarry/rig';
import { describe, test } from 'vitest';
import { changeLimits } from '../../packages/daemon/src/control/control-api.ts';
import {
  downloadsCorrectly,
  createAttackedCluster,
  newImage,
  originBytesOf,
  range,
} from './support/attacked-cluster.ts';
import type { GlanceImage } from './support/attacked-cluster.ts';
import { attacks } from './support/delay-attacks.ts';

const NODES = 4;
const BYTES_PER_SECOND = Number(process.env.QUARRY_DELAY_RATE ?? 4e6);
const MIB = Number(process.env.QUARRY_DELAY_MIB ?? 16);
const MAX_DOWNLOAD_MS = 1000 * Math.max(100, MIB);
const [cached, wanted] = [newImage(MIB), newImage(MIB)];

/**
 * Returns the average time that the daemons' main threads have waited for a CPU (see sched-stats in the Linux
 * documentation).
 */
function runQueueSeconds(daemons: readonly Member[]): number {
  const nanosecondsOf = ({ process }: Member): number =>
    Number(readFileSync(`/proc/${process.pid}/schedstat`, 'utf8').split(' ')[1]);
  return daemons.reduce((sum, daemon) => sum + nanosecondsOf(daemon), 0) / daemons.length / 1e9;
}

/** Returns the duration of the slowest download, or Infinity if any download is incorrect or does not finish. */
async function timeDownloads(nodes: readonly GatewayNode[], image: GlanceImage) {
  const beganMs = performance.now();
  const queuedBefore = runQueueSeconds(nodes);
  const deadline = new Promise<boolean[]>((resolve) => setTimeout(resolve, MAX_DOWNLOAD_MS, [false]).unref());
  const all = Promise.all(nodes.map((node) => downloadsCorrectly(node, image).catch(() => false)));
  const areRight = (await Promise.race([all, deadline])).every(Boolean);
  const wallSeconds = areRight ? (performance.now() - beganMs) / 1000 : Infinity;
  const seconds = wallSeconds - (runQueueSeconds(nodes) - queuedBefore);
  return { seconds, text: `${seconds.toFixed(1)} s (${wallSeconds.toFixed(1)} s wall time)` };
}

describe('downloads during an attack', () => {
  test.for(Object.entries(attacks))(
    'honest downloads are barely delayed by a host that %s',
    async ([name, attack], { expect }) => {
      const flags = ['--upload-rate', `${BYTES_PER_SECOND}B/s`];
      await using world = await createAttackedCluster([cached, wanted]);
      await world.seeder.client.call(changeLimits, { originBytesPerSecond: BYTES_PER_SECOND, isClusterWide: true });
      const nodes = await Promise.all(range(NODES).map((at) => world.startNode(`node-${at}`, ...flags)));
      const baseline = await timeDownloads(nodes, cached);

      const ending = new AbortController();
      using _ = { [Symbol.dispose]: () => ending.abort() };
      const daemons = [world.seeder, ...nodes];
      const { signal } = ending;
      const countActs = await attack({ world, daemons, cached, wanted, bytesPerSecond: BYTES_PER_SECOND, signal });
      const attacked = await timeDownloads(nodes, wanted);
      ending.abort();

      console.log(`${baseline.text}, and ${attacked.text} with a host that ${name}`);
      expect(countActs()).toBeGreaterThan(0);
      expect(baseline.seconds).toBeLessThan(Infinity);
      expect(attacked.seconds).toBeLessThan(1.5 * baseline.seconds + 10);
      expect(await Promise.all(nodes.map(originBytesOf))).toEqual(nodes.map(() => 0));
    },
  );
});
