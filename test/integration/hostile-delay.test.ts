// Whatever one of six hosts does, each honest download takes at most 1.5 times as long, plus ten seconds. Both times
// come from the same daemons, and their limits on uploads set the pace. QUARRY_DELAY_MIB makes the images larger.
import { describe, test } from 'vitest';
import { boots, createAttackedCluster, newImage, originBytesOf, range } from './support/attacked-cluster.ts';
import type { GlanceImage } from './support/attacked-cluster.ts';
import { attacks } from './support/delay-attacks.ts';
import type { GatewayNode } from './support/gateway-node.ts';

const NODES = 4;
const BYTES_PER_SECOND = 4e6;
const MIB = Number(process.env.QUARRY_DELAY_MIB ?? 16);
const [stored, wanted] = [newImage(MIB), newImage(MIB)];

/** Resolves to the time of the slowest download, or to Infinity if one is wrong or takes longer than `maxSeconds`. */
async function downloadSeconds(nodes: readonly GatewayNode[], image: GlanceImage, maxSeconds = 200): Promise<number> {
  const beganMs = performance.now();
  const late = new Promise<boolean[]>((resolve) => setTimeout(resolve, 1000 * maxSeconds, [false]).unref());
  const all = Promise.all(nodes.map((node) => boots(node, image).catch(() => false)));
  return (await Promise.race([all, late])).every(Boolean) ? (performance.now() - beganMs) / 1000 : Infinity;
}

describe('honest downloads are hardly delayed by a host that', { retry: 1 }, () => {
  test.for(Object.entries(attacks))('%s', async ([name, attack], { expect }) => {
    const flags = ['--upload-rate', `${BYTES_PER_SECOND}B/s`];
    await using world = await createAttackedCluster([stored, wanted], { flags });
    const nodes = await Promise.all(range(NODES).map((at) => world.startNode(`node-${at}`, ...flags)));
    const calmSeconds = await downloadSeconds(nodes, stored);
    const boundSeconds = 1.5 * calmSeconds + 10;

    const ending = new AbortController();
    using _ = { [Symbol.dispose]: () => ending.abort() };
    const daemons = [world.seeder, ...nodes];
    const { signal } = ending;
    const countActs = await attack({ world, daemons, stored, wanted, bytesPerSecond: BYTES_PER_SECOND, signal });
    const seconds = await downloadSeconds(nodes, wanted, 2 * boundSeconds);
    ending.abort();

    console.log(`${calmSeconds.toFixed(1)} s, and ${seconds.toFixed(1)} s with a host that ${name}`);
    expect(countActs()).toBeGreaterThan(0);
    expect(seconds).toBeLessThan(boundSeconds);
    expect(await Promise.all(nodes.map(originBytesOf))).toEqual(nodes.map(() => 0));
  });
});
