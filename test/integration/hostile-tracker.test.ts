// No seeder is reachable, and a malicious host has made itself the tracker.
import { randomBytes } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { imageLocator, signTombstone } from '@quarry/content';
import type { PackId } from '@quarry/content';
import { startGatewayNode, until } from '@quarry/rig';
import { systemClock } from '@quarry/runtime';
import { imageChannel } from '@quarry/tracker';
import { quotaChannel, segmentChannel } from '@quarry/tracker/decisions';
import { describe, test } from 'vitest';
import { settingsChannel } from '../../packages/tracker/src/settings/settings-messages.ts';
import { memberChannel } from '../../packages/tracker/src/stream-messages.ts';
import { forgedSettings, forgedTombstones, imageIdsOf, settingsOn } from './support/forgeries.ts';
import { downloadsCorrectly, originBytesOf, statusOf, usesTracker } from './support/daemon-steps.ts';
import { range } from './support/hostile-acts.ts';
import {
  memberOf,
  startAttackedSite,
  type AttackedSite,
  type HostileHost,
  type Session,
} from './support/hostile-host.ts';
import { readPublicMetadata } from './support/hostile-queries.ts';
import { newImage, type GlanceImage } from './support/small-glance.ts';

const [cached, deleted, wanted] = [newImage(2), newImage(2), newImage(4)];
const noNotice = { cancelled: [], assigned: [], unavailable: [], isSpreading: false };
const fakePeerId = (at: number): string => `Fake${String(at).replaceAll('0', 'z')}`;

/**
 * Starts a node that holds the given images, and kills its seeder. `session` is the node's first session with the
 * malicious tracker.
 */
async function takeOver(images: readonly GlanceImage[], ...flags: string[]) {
  const world = await startAttackedSite([cached, deleted, wanted], { flags });
  const victim = await world.startNode('victim', ['--gateway-stall', '10s']);
  for (const image of images) await downloadsCorrectly(victim, image);
  const host = await world.hostile.join(world.seeder, { isGoodId: (peer) => peer < victim.id });
  const { pack } = await readPublicMetadata(host, world.seeder, wanted);
  const sessions: Session[] = [];
  host.beTracker((session) => sessions.push(session));
  await until(async () => (await statusOf(victim)).members === 3);
  await world.seeder.kill();
  await usesTracker(victim, host.peer);
  await until(() => sessions.length > 0);
  return { ...world, victim, host, pack, sessions, session: sessions.at(-1) as Session };
}

/** Starts a node that also knows the malicious host, while the seeder is down. */
function startVictim({ cluster, glance, seeder }: AttackedSite, { member }: HostileHost) {
  const flags = [...seeder.joining, '--bootstrap', member.addresses[0] as string];
  return startGatewayNode(cluster, 'victim', glance.url, flags);
}

describe('a malicious tracker', () => {
  test('cannot delete images, change settings or raise the Glance read limit', async ({ expect }) => {
    await using world = await takeOver([cached, deleted], '--origin-rate', '8MB/s');
    const { victim, session } = world;
    const before = await settingsOn(victim);
    const signers = { hostile: world.host.identity, seeder: world.clusterKey, victim: victim.id };
    const settings = await forgedSettings(signers);
    session.notify(settingsChannel, ...settings.map((one) => ({ kind: 'issued' as const, settings: [one] })));
    session.notify(quotaChannel, { bytes: 2 ** 32, slots: [] });
    const tombstones = await forgedTombstones([cached], { ...signers, deleted });
    session.notify(imageChannel, { tombstones, answer: undefined });
    await expect.poll(() => imageIdsOf(victim)).toEqual([cached.id]);
    expect(await settingsOn(victim)).toEqual(before);
    expect((await statusOf(victim)).originBudget).toMatchObject({ budget: { bytesPerSecond: 8e6 } });
  });

  test("cannot block Nova's download, or keep the node from returning to its seeder, by never responding", async ({
    expect,
  }) => {
    await using world = await takeOver([]);
    world.session.every(500, () => world.session.notify(segmentChannel, { ...noNotice, isSpreading: true }));
    expect(await downloadsCorrectly(world.victim, wanted)).toBe(true);
    expect(await originBytesOf(world.victim)).toBe(wanted.bytes.length);
    await world.seeder.start();
    await usesTracker(world.victim, world.seeder.id);
  });

  test('cannot stall a node or exhaust its memory by flooding it with members, streams and tombstones', async ({
    expect,
  }) => {
    await using world = await takeOver([cached]);
    const { victim, pack, sessions } = world;
    const before = (await statusOf(victim)).memory.rssBytes;
    const addresses = ['/ip4/127.0.0.1/tcp/1', '/dns4/', 'rubbish', '/p2p-circuit'];
    const dataAddresses = [':0', ':99999', '[::]:-1', `${'x'.repeat(200)}:1`];
    const { signed } = await signTombstone(cached.key, Math.floor(systemClock.wallMs()), world.host.identity);
    const tombstones = range(1024).map(() => ({ locator: imageLocator(cached.key), signed: signed.with(-1, 0) }));
    const booting = downloadsCorrectly(victim, wanted);
    for (let round = 0; round < 40; round += 1) {
      const session = sessions.at(-1) as Session;
      const joined = range(512).map((at) => memberOf(fakePeerId(512 * round + at), { addresses, dataAddresses }));
      const rest = { left: undefined, absent: undefined, isComplete: false };
      session.notify(memberChannel, ...joined.map((one) => ({ ...rest, joined: one })));
      const assigned = joined.map(({ peer }, at) => {
        const id = at % 2 === 0 ? pack : (randomBytes(32).toString('hex') as PackId);
        return { pack: id, segment: at % 64, source: peer, isWhole: true };
      });
      session.notify(segmentChannel, { ...noNotice, assigned, unavailable: assigned });
      session.notify(imageChannel, ...range(8).map(() => ({ tombstones, answer: undefined })));
      await sleep(100);
    }
    // The node must not verify all of the forged signatures, which would take a minute.
    expect(await booting).toBe(true);
    await expect.poll(world.session.isOpen).toBe(false);
    const { memory, members } = await statusOf(victim);
    expect(members).toBeLessThanOrEqual(4097);
    expect(memory.rssBytes - before).toBeLessThan(300e6);
  });

  test('cannot keep a new node away from the seeder by listing the seeder as a node', async ({ expect }) => {
    await using world = await startAttackedSite([cached]);
    await world.seeder.kill();
    const host = await world.hostile.start({ isGoodId: (peer) => peer < world.seeder.id });
    host.beTracker(() => {}, [memberOf(world.seeder.id)]);
    const victim = await startVictim(world, host);
    await until(async () => (await statusOf(victim)).tracker !== null);
    if (victim.id > host.peer) await usesTracker(victim, host.peer);
    await world.seeder.start();
    await expect.poll(async () => (await statusOf(victim)).tracker?.peer).toBe(world.seeder.id);
  });

  test('cannot lower the Glance read limit with fake members once the node has reached a seeder', async ({
    expect,
  }) => {
    await using world = await startAttackedSite([wanted], { flags: ['--origin-rate', '8MB/s'] });
    await world.seeder.kill();
    const host = await world.hostile.start({ role: 'seeder' });
    host.beTracker(
      () => {},
      range(4000).map((at) => memberOf(fakePeerId(at), { role: 'seeder' })),
    );
    const victim = await startVictim(world, host);
    await until(async () => (await statusOf(victim)).tracker !== null);
    const { seeder } = world;
    await seeder.start();
    await host.dial(seeder);
    await usesTracker(victim, seeder.id);
    expect((await statusOf(seeder)).tracker?.peer).toBe(seeder.id);
    await seeder.kill();
    await host.network.close();
    // With a 1/4,000 share of the limit, the download would take half an hour.
    expect(await downloadsCorrectly(victim, wanted)).toBe(true);
  });
});
