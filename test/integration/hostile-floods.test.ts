// A malicious host floods the tracker. The seeder must limit its memory and CPU use, and keep serving honest hosts.
import { mkdtempDisposable, readFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import type { PackId } from '@quarry/content';
import type { GatewayNode } from '@quarry/rig';
import { createSeededRandom } from '@quarry/runtime';
import { segmentChannel } from '@quarry/tracker/decisions';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { AT_RISK_CALL, atRiskQuery } from '../../packages/tracker/src/segments/query-messages.ts';
import { downloadsCorrectly, originBytesOf, statusOf, usesTracker } from './support/daemon-steps.ts';
import { floods, largeNeedOf, newId, noUpdate, range } from './support/hostile-acts.ts';
import { startAttackedSite, type AttackedSite, type HostileHost } from './support/hostile-host.ts';
import { readPublicMetadata } from './support/hostile-queries.ts';
import { newImage, type GlanceImage } from './support/small-glance.ts';

/** What the tracker charges for the greeting that `sync` sends. */
const SYNC_CREDIT_BYTES = 2 ** 18;
const [first, second, third] = [newImage(4), newImage(4), newImage(4)];

let logs: Awaited<ReturnType<typeof mkdtempDisposable>>;
let world: AttackedSite;
let node: GatewayNode;
const logFile = (): string => join(logs.path, 'seeder.log');

beforeAll(async () => {
  logs = await mkdtempDisposable(join(tmpdir(), 'quarry-floods-'));
  const flags = ['--origin-reads', '4', '--log-level', 'info'];
  world = await startAttackedSite([first, second, third], { flags, launch: { logFile: logFile() } });
  node = await world.startNode('node');
});
afterAll(async () => {
  await world?.stop();
  await logs.remove();
});

async function expectDownload(image: GlanceImage): Promise<void> {
  await usesTracker(node, world.seeder.id);
  expect(await downloadsCorrectly(node, image)).toBe(true);
  expect(await originBytesOf(node)).toBe(0);
}

describe("a seeder's tracker under a flood", () => {
  test('limits the memory that malicious hosts can make it use', async () => {
    const { seeder } = world;
    const before = (await statusOf(seeder)).memory.rssBytes;
    const hosts = await Promise.all(range(4).map(() => world.hostile.join(seeder)));
    for (const flood of Object.values(floods)) {
      for (const host of hosts.filter((one) => one.isOpen())) flood(host);
      await Promise.all(hosts.map((host) => host.sync()));
    }
    await expectDownload(first);
    const status = await readFile(`/proc/${seeder.member().process.pid}/status`, 'utf8');
    const peakBytes = 1024 * Number(/^VmHWM:\s+(\d+)/m.exec(status)?.[1]);
    expect(peakBytes - before).toBeLessThan(400e6);
    await world.hostile.close();
  });

  test('charges a host for the CPU time of segment requests that it repeatedly adds and withdraws', async () => {
    const host = await world.hostile.join(world.seeder, { role: 'seeder' });
    let sentBytes = 0;
    // The host can send 32 MiB at once, so only the charge for processing time can end its session before that.
    while (host.isOpen() && sentBytes < 28 * 2 ** 20) {
      const pack = newId<PackId>();
      const needs = range(2048).map((at) => ({ ...largeNeedOf(pack, at % 2 === 0 ? undefined : [0]), shares: [] }));
      const ended = [{ pack, segment: 63, source: undefined, outcome: 'failed' as const }];
      const updates = [
        { ...noUpdate, needs: [largeNeedOf(pack)] },
        ...range(4).map(() => ({ ...noUpdate, ended, needs })),
        { ...noUpdate, needs: [largeNeedOf(pack, [])] },
      ];
      host.update(segmentChannel, ...updates);
      for (const update of updates) sentBytes += segmentChannel.update.encode(update).length;
      sentBytes += SYNC_CREDIT_BYTES;
      await host.sync();
    }
    expect(host.isOpen()).toBe(false);
    await expectDownload(second);
    await world.hostile.close();
  });

  test('rejects expensive queries that only a seeder is allowed to make', async () => {
    const host = await world.hostile.join(world.seeder, { role: 'seeder' });
    const asked = host.call(world.seeder, AT_RISK_CALL, atRiskQuery.encode({ minHolders: 3 }));
    await expect(asked).rejects.toMatchObject({ code: 'SWARM_REFUSED' });
  });

  test('survives random reports about real and fabricated streams', async () => {
    const { seeder } = world;
    const hosts = await Promise.all(range(4).map(() => world.hostile.join(seeder)));
    const { pack: real } = await readPublicMetadata(hosts[0] as HostileHost, seeder, third);
    const loggedBefore = (await readFile(logFile(), 'utf8')).length;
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
    for (let round = 1; round <= 400; round += 1) {
      for (const host of hosts) host.update(segmentChannel, ...range(pick([1, 2, 8])).map(update));
      await sleep(5); // lets the tracker decide between the reports
      if (round % 50 !== 0) continue;
      await Promise.all(hosts.map((host) => host.sync()));
      // On a slow machine, a host can run out of credit.
      for (const [at, host] of hosts.entries()) if (!host.isOpen()) hosts[at] = await world.hostile.join(seeder);
    }
    await world.hostile.close();
    await expectDownload(third);
    const logged = (await readFile(logFile(), 'utf8')).slice(loggedBefore);
    expect(logged).not.toMatch(/"level":"error"|tracker cannot process a message/);
  });
});
