// Erases a tenant's snapshots from a cluster with two seeders. The tests share one cluster, and each depends on the state
// left by the previous test.
import { changeLimits, purgeImages, showStatus } from '@quarry/daemon';
import { startSmallSite, until, type GatewayNode, type Seeder } from '@quarry/rig';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { attemptOn, downloadsCorrectly, hasMembers, runOn, type Daemon } from './support/daemon-steps.ts';
import { hasPinned } from './support/marked-snapshots.ts';
import { newImage, startSmallGlance, type GlanceImage, type Site, type SmallGlance } from './support/small-glance.ts';

const MIB = 2 ** 20;
const snapshotOf = (owner: string): GlanceImage => ({
  ...newImage(2, 'private'),
  fields: { owner, name: 'vm-shelved', disk_format: 'raw', created_at: new Date().toISOString() },
});
const [erased, kept] = [snapshotOf('a1'), snapshotOf('b2')];
const SEEDER_FLAGS = ['--watch', '1s', '--drain', '0s', '--raw-images', 'false', '--single-group'];

let site: Site;
let glance: SmallGlance;
let first: Seeder;
let second: Seeder;
let one: GatewayNode;
let two: GatewayNode;

const cachedBytes = async ({ client }: Daemon): Promise<number> => (await client.call(showStatus)).cache.cachedBytes;
async function download(node: GatewayNode, image: GlanceImage): Promise<void> {
  expect(await downloadsCorrectly(node, image)).toBe(true);
}

beforeAll(async () => {
  glance = await startSmallGlance([erased, kept]);
  site = await startSmallSite(glance, { seeder: { flags: SEEDER_FLAGS }, nodeFlags: ['--drain', '0s'] });
  first = site.seeder;
  [second, one, two] = await Promise.all([site.addSeeder('second'), site.startNode('one'), site.startNode('two')]);
  await hasMembers(first, 4);
  await runOn(first, 'prefetch', erased.id, kept.id, '--all-zones');
});
afterAll(() => site?.stop());

test('a purge names the offline hosts, and reaches them when they return', async () => {
  expect(JSON.parse(await runOn(two, 'images', '--by-project', '--json'))).toMatchObject({
    cachedBytes: await cachedBytes(two),
    projects: expect.arrayContaining([{ project: 'a1', images: 1, cachedBytes: 2 * MIB, presentBytes: 2 * MIB }]),
  });
  expect(await attemptOn(first, 'purge', 'project:a', '--cluster')).toMatchObject({ code: 3 });
  await Promise.all([two.kill(), second.kill()]);
  await hasMembers(first, 2);
  expect(await attemptOn(first, 'purge', 'project:typo', '--cluster')).toMatchObject({ code: 4 });
  const { code, out } = await attemptOn(first, 'purge', 'project:A1', '--cluster', '--json');
  expect(code).toBe(4);
  expect(JSON.parse(out).hosts).toEqual(
    expect.arrayContaining([
      expect.objectContaining({ peer: one.id, state: 'done', detail: 'deleted 1 image (2.00 MiB)' }),
      expect.objectContaining({ peer: two.id, state: 'offline' }),
      expect.objectContaining({ peer: second.id, state: 'offline' }),
    ]),
  );

  // A restart loses the tombstones, so only the saved purge remains.
  await Promise.all([first.kill(), one.kill()]);
  await first.start();
  [one, two] = await Promise.all([site.startNode('one'), site.startNode('two'), second.start()]);
  await hasMembers(first, 4);
  await until(async () => (await cachedBytes(two)) === 2 * MIB);
  expect(await hasPinned(two, kept.id)).toBe(true);
  expect(await attemptOn(first, 'purge', 'project:typo', '--cluster')).toMatchObject({ code: 3 });
  for (const seeder of [first, second])
    await expect
      .poll(async () => JSON.parse((await attemptOn(seeder, 'shelved', '--json')).out).snapshots)
      .toContainEqual(
        expect.objectContaining({ image: erased.id, unready: expect.objectContaining({ reason: 'purged' }) }),
      );
});

test('Nova can still download a purged snapshot, which no host caches until an operator prefetches it', async () => {
  const reads = glance.readsOf(erased);
  for (const node of [one, two, one]) await download(node, erased);
  expect(glance.readsOf(erased)).toBe(reads + 3);
  expect(await runOn(second, 'purge', 'project:a1', '--cluster')).toMatch(
    /^Done on 4 hosts\.\n[^\n]*: had nothing to delete\n$/m,
  );
  expect(await runOn(first, 'prefetch', '--shelved', '--hosts', one.id, '--json')).not.toContain(erased.id);
  expect(await runOn(first, 'prefetch', erased.id, '--hosts', one.id)).toContain('which an operator had purged');
  expect(await runOn(first, 'purge', 'project:a1', '--cluster', '--dry-run')).toContain('holds 1 image (2.00 MiB)');
  await runOn(first, 'purge', erased.id, '--cluster');
});

test('a paused cluster serves what it has, and reads the rest from the store only after it resumes', async () => {
  await runOn(two, 'purge', kept.id);
  expect(await runOn(first, 'pause', '--cluster')).toContain('Done on 4 hosts.');
  const reads = [glance.readsOf(erased), glance.readsOf(kept)];
  const waiting = download(two, erased);
  await until(async () => (await two.client.call(showStatus)).activity.downloads.length > 0);
  await download(two, kept);
  expect([glance.readsOf(erased), glance.readsOf(kept)]).toEqual(reads);
  await runOn(second, 'resume', '--cluster');
  await waiting;
});

test('a download from other hosts completes although the snapshot is purged in the meantime', async () => {
  await runOn(two, 'purge', kept.id);
  await two.client.call(changeLimits, { downloadBytesPerSecond: 32_768 });
  const downloading = download(two, kept);
  await until(async () => (await two.client.call(showStatus)).cache.presentBytes > 0);
  await first.client.call(purgeImages, { what: 'project:b2', isClusterWide: true });
  await two.client.call(changeLimits, { downloadBytesPerSecond: null });
  await downloading;
  await expect.poll(async () => (await attemptOn(first, 'purge', 'project:b2', '--cluster')).code).toBe(0);
  expect(await Promise.all([one, two, first, second].map(cachedBytes))).toEqual([0, 0, 0, 0]);
});

test('a pause is incomplete while a banned host can still read from the store', async () => {
  await runOn(first, 'ban', two.id, '--reason', 'broken', '--cluster');
  const { code, out } = await attemptOn(first, 'pause', '--cluster', '--json');
  expect(code).toBe(4);
  const hosts = JSON.parse(out).hosts as { state: string }[];
  expect(hosts.filter(({ state }) => state !== 'done')).toMatchObject([{ peer: two.id, state: 'failed' }]);
});
