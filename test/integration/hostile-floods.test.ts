// A malicious host floods the tracker. The seeder must limit its memory and CPU use, and keep serving honest hosts.
import { readFile } from 'node:fs/promises';
import { setTimeout as sleep } from 'node:timers/promises';
import type { PackId } from '@quarry/content';
import type { Member } from '@quarry/rig';
import { createSeededRandom } from '@quarry/runtime';
import { segmentChannel } from '@quarry/tracker/decisions';
import { describe, test } from 'vitest';
import { AT_RISK_CALL, atRiskQuery } from '../../packages/tracker/src/segments/query-messages.ts';
import {
  downloadsCorrectly,
  createAttackedCluster,
  readPublicMetadata,
  newImage,
  noUpdate,
  range,
} from './support/attacked-cluster.ts';
import { originBytesOf, statusOf } from './support/attacked-cluster.ts';
import { floods, largeNeedOf, newId } from './support/hostile-acts.ts';
import type { HostileHost } from './support/hostile-host.ts';

const image = newImage(4);

/** Returns the CPU time of the main thread, which Linux reports in hundredths of a second. */
async function cpuMsOf({ process: { pid } }: Member): Promise<number> {
  const fields = (await readFile(`/proc/${pid}/task/${pid}/stat`, 'utf8')).split(') ')[1]?.split(' ') ?? [];
  return 10 * (Number(fields[11]) + Number(fields[12]));
}

describe("a seeder's tracker under a flood", () => {
  test('limits the memory that malicious hosts can make it use', async ({ expect }) => {
    await using world = await createAttackedCluster([image], { flags: ['--origin-reads', '4'] });
    const { seeder } = world;
    const node = await world.startNode('node');
    const before = (await statusOf(seeder)).memory.rssBytes;
    const hosts = await Promise.all(range(4).map(() => world.hostile.join(seeder)));
    let most = before;
    for (const flood of Object.values(floods)) {
      for (const host of hosts.filter((one) => one.isOpen())) flood(host);
      await sleep(500);
      most = Math.max(most, (await statusOf(seeder)).memory.rssBytes);
    }
    expect(await downloadsCorrectly(node, image)).toBe(true);
    expect(most - before).toBeLessThan(400e6);
    expect(await originBytesOf(node)).toBe(0);
  });

  test('spends little CPU time on segment requests that are repeatedly added and withdrawn', async ({ expect }) => {
    await using world = await createAttackedCluster([image]);
    const { seeder } = world;
    const node = await world.startNode('node');
    const host = await world.hostile.join(seeder, { role: 'seeder' });
    const [beganMs, cpuMs] = [performance.now(), await cpuMsOf(seeder)];
    for (let round = 0; round < 30; round += 1) {
      const pack = newId<PackId>();
      const needs = range(2048).map((at) => largeNeedOf(pack, at % 2 === 0 ? undefined : [0]));
      const ended = [{ pack, segment: 63, source: undefined, outcome: 'failed' as const }];
      const first = { ...noUpdate, needs: [largeNeedOf(pack)] };
      host.update(segmentChannel, first, ...range(4).map(() => ({ ...noUpdate, ended, needs })));
      host.update(segmentChannel, { ...noUpdate, needs: [largeNeedOf(pack, [])] });
      await sleep(200);
    }
    expect(await downloadsCorrectly(node, image)).toBe(true);
    const [spentMs, tookMs] = [(await cpuMsOf(seeder)) - cpuMs, performance.now() - beganMs];
    expect(spentMs).toBeLessThan(3000 + tookMs / 5);
    expect(await originBytesOf(node)).toBe(0);
  });

  test('rejects expensive queries that only a seeder is allowed to make', async ({ expect }) => {
    await using world = await createAttackedCluster([image]);
    const host = await world.hostile.join(world.seeder, { role: 'seeder' });
    const asked = host.call(world.seeder, AT_RISK_CALL, atRiskQuery.encode({ minHolders: 3 }));
    await expect(asked).rejects.toMatchObject({ code: 'SWARM_REFUSED' });
  });

  test('survives random reports about real and fabricated streams', async ({ expect }) => {
    await using world = await createAttackedCluster([image]);
    const { seeder } = world;
    const node = await world.startNode('node');
    const hosts = await Promise.all(range(4).map(() => world.hostile.join(seeder)));
    const { pack: real } = await readPublicMetadata(hosts[0] as HostileHost, seeder, image);
    const random = createSeededRandom(47);
    const pick = <T>(items: readonly T[]): T => items[(random.bytes(1)[0] ?? 0) % items.length] as T;
    const some = <T>(make: () => T): T[] => range(pick([0, 0, 1, 3])).map(make);
    const packs = [real, newId<PackId>()];
    const peers = [undefined, ...(hosts[0]?.members.keys() ?? []), ...hosts.map(({ peer }) => peer), 'Nobody'];
    const segment = (): number => pick([0, 1, 2, 63]);
    const stream = () => ({ pack: pick(packs), segment: segment(), source: pick(peers) as HostileHost['peer'] });
    const outcomes = ['failed', 'whole', 'partial', 'absent', 'corrupt', 'dropped'] as const;
    const urgentNeed = () => ({ segment: segment(), position: pick([0, 7, 256]) });
    const update = () => ({
      ended: some(() => ({ ...stream(), outcome: pick(outcomes) })),
      holdings: some(() => ({ pack: pick(packs), whole: some(segment), partial: some(segment) })),
      needs: some(() => ({
        ...largeNeedOf(pick(packs), some(segment)),
        segmentBytes: pick([0, 1, 2 ** 26]),
        urgent: some(urgentNeed),
      })),
      progress: some(() => ({ ...stream(), isWhole: pick([true, false]), permille: pick([0, 500, 1000]) })),
    });
    for (let round = 0; round < 400; round += 1) {
      for (const host of hosts) host.update(segmentChannel, ...range(pick([1, 2, 8])).map(update));
      await sleep(5);
    }
    // An error in one of the tracker's services would have closed a session.
    expect(hosts.map((host) => host.isOpen())).toEqual([true, true, true, true]);
    await world.hostile.close();
    expect(await downloadsCorrectly(node, image)).toBe(true);
    expect(await originBytesOf(node)).toBe(0);
  });
});
