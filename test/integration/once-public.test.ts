// Images that stop being public, in a cluster with two seeders and the default policy. The tests share one cluster.
import { createHash, randomBytes } from 'node:crypto';
import { mkdir, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import {
  createCluster,
  hasSigned,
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
import { listImages, showStatus } from '../../packages/daemon/src/control/control-api.ts';
import { listNow } from '../../packages/daemon/src/features/watch/api.ts';
import { runOn } from './support/named-hosts.ts';
import { imageOfBytes, startSmallGlance, type GlanceImage } from './support/small-glance.ts';

const imageOf = (owner: string, visibility = 'community'): GlanceImage => ({
  ...imageOfBytes(randomBytes(2 ** 20), 'private'),
  fields: { owner, visibility, name: 'disk', disk_format: 'raw' },
});
const [hidden, deleted, deactivated, kept] = [imageOf('a1'), imageOf('a1'), imageOf('a1'), imageOf('a1')];
const [published, transferred, removed] = [imageOf('b2'), imageOf('a1', 'private'), imageOf('b2', 'private')];
const images = [hidden, deleted, deactivated, kept, published, transferred, removed];
const SEEDER_FLAGS = ['--watch', '10m', '--drain', '0s'];

let cluster: Cluster;
let glance: Awaited<ReturnType<typeof startSmallGlance>>;
let first: Seeder;
let second: Seeder;
let host: GatewayNode;

const instances = (): string => join(cluster.root, 'instances');
const startHost = () =>
  startGatewayNode(cluster, 'host', glance.url, [
    ...first.joining,
    '--drain',
    '0s',
    '--unshelve-instances',
    instances(),
  ]);
const daemons = (): Member[] => [first.member(), second.member(), host];
const hasMembers = (count: number) =>
  until(async () => (await first.member().client.call(showStatus)).members === count);
/** Returns the dedup scope under which each daemon lists the image, leaving out the daemons that do not list it. */
async function scopesOf({ id }: GlanceImage, members = daemons()): Promise<string[]> {
  const listed = await Promise.all(members.map(({ client }) => client.call(listImages, {})));
  return listed.flat().flatMap(({ image, dedupScope }) => (image === id ? dedupScope : []));
}

beforeAll(async () => {
  cluster = await createCluster();
  glance = await startSmallGlance(images);
  first = await startGlanceSeeder(cluster, glance.url, { flags: SEEDER_FLAGS });
  [second, host] = await Promise.all([
    startGlanceSeeder(cluster, glance.url, { name: 'second', flags: [...SEEDER_FLAGS, ...first.joining] }),
    startHost(),
  ]);
  await hasMembers(3);
  await runOn(first, 'prefetch', ...images.map(({ id }) => id), '--all-zones');
  await hasSigned(second.member(), [hidden.id, deleted.id, deactivated.id, kept.id, published.id]);
});
afterAll(async () => {
  await cluster.stop();
  glance.stop();
});

test("one seeder's poll withdraws an image that became private, and the other's leaves its private replica", async () => {
  glance.change(hidden, { visibility: 'private' });
  await first.member().client.call(listNow);
  await expect.poll(() => scopesOf(hidden)).toEqual([]);
  const fetched = await runQuarry(['fetch', hidden.id, join(cluster.root, 'fetched'), '--data', host.directory]);
  expect(fetched.code).toBe(3);

  await runOn(first, 'prefetch', hidden.id, '--all-zones');
  await second.member().client.call(listNow);
  expect(await scopesOf(hidden, [first.member(), host])).toEqual(['project:a1', 'project:a1']);
});

test('an image can become public again', async () => {
  glance.change(hidden, { visibility: 'community' });
  for (const seeder of [first, second]) await seeder.member().client.call(listNow);
  await runQuarry(['fetch', hidden.id, join(cluster.root, 'fetched'), '--data', first.directory]);
  await expect.poll(() => scopesOf(hidden, [host])).toEqual(['public']);
});

test('a host and a seeder that return after every tombstone is lost drop what is no longer public', async () => {
  await Promise.all([host.kill(), second.kill()]);
  glance.delete(deleted);
  glance.change(deactivated, { status: 'deactivated' });
  await first.member().client.call(listNow);
  await first.kill();
  await first.start();
  host = await startHost();
  for (const image of [deleted, deactivated]) await expect.poll(() => scopesOf(image, [host])).toEqual([]);
  await second.start();
  await hasMembers(3);
  for (const image of [deleted, deactivated]) await expect.poll(() => scopesOf(image)).toEqual([]);
  expect(await scopesOf(kept)).toEqual(['public', 'public', 'public']);
});

test("a project's purge covers its public and transferred images, and lists its files in Nova's _base", async () => {
  await mkdir(join(instances(), '_base'), { recursive: true });
  const pathOf = ({ id }: GlanceImage) => join(instances(), '_base', createHash('sha1').update(id).digest('hex'));
  for (const image of [published, removed, kept]) await writeFile(pathOf(image), image.bytes);
  glance.delete(removed);
  await first.member().client.call(listNow);
  glance.change(transferred, { owner: 'b2' });

  const purge = (...flags: string[]) => runOn(first, 'purge', 'project:b2', '--cluster', ...flags);
  const { baseFiles } = JSON.parse(await purge('--json')) as { baseFiles: { image: string }[] };
  expect(new Set(baseFiles)).toEqual(
    new Set(
      [published, removed].map((image) =>
        expect.objectContaining({ peer: host.id, image: image.id, path: pathOf(image) }),
      ),
    ),
  );
  for (const seeder of [first, second]) await seeder.member().client.call(listNow);
  for (const image of [published, transferred]) expect(await scopesOf(image)).toEqual([]);
  expect(await scopesOf(kept)).toHaveLength(3);
  expect(await purge()).toContain(pathOf(published));
});
