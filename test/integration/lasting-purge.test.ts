// Erases a tenant's snapshots from a cluster with two seeders. The tests share one cluster, and each depends on the state
// left by the previous test.
import {
  createCluster,
  runQuarry,
  startGatewayNode,
  startGlanceSeeder,
  until,
  type Cluster,
  type GatewayNode,
  type Member,
  type Seeder,
} from '@quarry/rig';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { changeLimits, purgeImages, showStatus } from '../../packages/daemon/src/control/control-api.ts';
import { hasPinned, runOn } from './support/named-hosts.ts';
import { newImage, startSmallGlance, type GlanceImage } from './support/small-glance.ts';

const MIB = 2 ** 20;
const snapshotOf = (owner: string): GlanceImage => ({
  ...newImage(2, 'private'),
  fields: { owner, name: 'vm-shelved', disk_format: 'raw', created_at: new Date().toISOString() },
});
const [erased, kept] = [snapshotOf('a1'), snapshotOf('b2')];
const SEEDER_FLAGS = ['--watch', '1s', '--drain', '0s', '--raw-images', 'false', '--single-group'];

let cluster: Cluster;
let glance: Awaited<ReturnType<typeof startSmallGlance>>;
let first: Seeder;
let second: Seeder;
let one: GatewayNode;
let two: GatewayNode;

const startNode = (name: string) => startGatewayNode(cluster, name, glance.url, [...first.joining, '--drain', '0s']);
const quarry = ({ directory }: Pick<Member, 'directory'>, ...args: string[]) =>
  runQuarry([...args, '--data', directory]);
const hasMembers = (count: number) =>
  until(async () => (await first.member().client.call(showStatus)).members === count);
const cachedBytes = async ({ client }: Member): Promise<number> => (await client.call(showStatus)).cache.cachedBytes;
async function download({ url }: GatewayNode, { id, bytes }: GlanceImage): Promise<void> {
  const response = await fetch(`${url}/v2/images/${id}/file`, { headers: { 'x-auth-token': 'tenant' } });
  expect(bytes.equals(Buffer.from(await response.arrayBuffer()))).toBe(true);
}

beforeAll(async () => {
  cluster = await createCluster();
  glance = await startSmallGlance([erased, kept]);
  first = await startGlanceSeeder(cluster, glance.url, { flags: SEEDER_FLAGS });
  const flags = [...SEEDER_FLAGS, ...first.joining];
  [second, one, two] = await Promise.all([
    startGlanceSeeder(cluster, glance.url, { name: 'second', flags }),
    startNode('one'),
    startNode('two'),
  ]);
  await hasMembers(4);
  await runOn(first, 'prefetch', erased.id, kept.id, '--all-zones');
});
afterAll(async () => {
  await cluster.stop();
  glance.stop();
});

test('a purge names the offline hosts, and reaches them when they return', async () => {
  expect(JSON.parse(await runOn(two, 'images', '--by-project', '--json'))).toMatchObject({
    cachedBytes: await cachedBytes(two),
    projects: expect.arrayContaining([{ project: 'a1', images: 1, cachedBytes: 2 * MIB, presentBytes: 2 * MIB }]),
  });
  expect(await quarry(first, 'purge', 'project:a', '--cluster')).toMatchObject({ code: 3 });
  await Promise.all([two.kill(), second.kill()]);
  await hasMembers(2);
  expect(await quarry(first, 'purge', 'project:typo', '--cluster')).toMatchObject({ code: 4 });
  const { code, out } = await quarry(first, 'purge', 'project:A1', '--cluster', '--json');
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
  [one, two] = await Promise.all([startNode('one'), startNode('two'), second.start()]);
  await hasMembers(4);
  await until(async () => (await cachedBytes(two)) === 2 * MIB);
  expect(await hasPinned(two, kept.id)).toBe(true);
  expect(await quarry(first, 'purge', 'project:typo', '--cluster')).toMatchObject({ code: 3 });
  for (const seeder of [first, second])
    await expect
      .poll(async () => JSON.parse((await quarry(seeder, 'shelved', '--json')).out).snapshots)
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
  await first.member().client.call(purgeImages, { what: 'project:b2', isClusterWide: true });
  await two.client.call(changeLimits, { downloadBytesPerSecond: null });
  await downloading;
  await expect.poll(async () => (await quarry(first, 'purge', 'project:b2', '--cluster')).code).toBe(0);
  expect(await Promise.all([one, two, first.member(), second.member()].map(cachedBytes))).toEqual([0, 0, 0, 0]);
});

test('a pause is incomplete while a banned host can still read from the store', async () => {
  await runOn(first, 'ban', two.id, '--reason', 'broken', '--cluster');
  const { code, out } = await quarry(first, 'pause', '--cluster', '--json');
  expect(code).toBe(4);
  const hosts = JSON.parse(out).hosts as { state: string }[];
  expect(hosts.filter(({ state }) => state !== 'done')).toMatchObject([{ peer: two.id, state: 'failed' }]);
});
