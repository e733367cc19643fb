// Images that stop being public, in a cluster with two seeders and the default policy. The tests share one cluster.
import { randomBytes } from 'node:crypto';
import { mkdir, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { listImages, listNow } from '@quarry/daemon';
import { basePathOf, hasSigned, startSmallSite, type GatewayNode, type Seeder } from '@quarry/rig';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { attemptOn, hasMembers, runOn, type Daemon } from './support/daemon-steps.ts';
import {
  imageOfBytes,
  startSmallGlance,
  type GlanceImage,
  type Site,
  type SmallGlance,
} from './support/small-glance.ts';

const imageOf = (owner: string, visibility = 'community'): GlanceImage => ({
  ...imageOfBytes(randomBytes(2 ** 20), 'private'),
  fields: { owner, visibility, name: 'disk', disk_format: 'raw' },
});
const [hidden, deleted, deactivated, kept] = [imageOf('a1'), imageOf('a1'), imageOf('a1'), imageOf('a1')];
const [published, transferred, removed] = [imageOf('b2'), imageOf('a1', 'private'), imageOf('b2', 'private')];
const images = [hidden, deleted, deactivated, kept, published, transferred, removed];
const SEEDER_FLAGS = ['--watch', '10m', '--drain', '0s'];

let site: Site;
let glance: SmallGlance;
let first: Seeder;
let second: Seeder;
let host: GatewayNode;

const instances = (): string => join(site.cluster.root, 'instances');
const startHost = () => site.startNode('host', ['--drain', '0s', '--unshelve-instances', instances()]);
const daemons = (): Daemon[] => [first, second, host];
/** Returns the dedup scope under which each daemon lists the image, leaving out the daemons that do not list it. */
async function scopesOf({ id }: GlanceImage, members = daemons()): Promise<string[]> {
  const listed = await Promise.all(members.map(({ client }) => client.call(listImages, {})));
  return listed.flat().flatMap(({ image, dedupScope }) => (image === id ? dedupScope : []));
}

beforeAll(async () => {
  glance = await startSmallGlance(images);
  site = await startSmallSite(glance, { seeder: { flags: SEEDER_FLAGS } });
  first = site.seeder;
  [second, host] = await Promise.all([site.addSeeder('second'), startHost()]);
  await hasMembers(first, 3);
  await runOn(first, 'prefetch', ...images.map(({ id }) => id), '--all-zones');
  await hasSigned(second.member(), [hidden.id, deleted.id, deactivated.id, kept.id, published.id]);
});
afterAll(() => site?.stop());

test("one seeder's poll withdraws an image that became private, and the other's leaves its private replica", async () => {
  glance.change(hidden, { visibility: 'private' });
  await first.client.call(listNow);
  await expect.poll(() => scopesOf(hidden)).toEqual([]);
  const fetched = await attemptOn(host, 'fetch', hidden.id, join(site.cluster.root, 'fetched'));
  expect(fetched.code).toBe(3);

  await runOn(first, 'prefetch', hidden.id, '--all-zones');
  await second.client.call(listNow);
  expect(await scopesOf(hidden, [first, host])).toEqual(['project:a1', 'project:a1']);
});

test('an image can become public again', async () => {
  glance.change(hidden, { visibility: 'community' });
  for (const seeder of [first, second]) await seeder.client.call(listNow);
  await attemptOn(first, 'fetch', hidden.id, join(site.cluster.root, 'fetched'));
  await expect.poll(() => scopesOf(hidden, [host])).toEqual(['public']);
});

test('a host and a seeder that return after every tombstone is lost drop what is no longer public', async () => {
  await Promise.all([host.kill(), second.kill()]);
  glance.delete(deleted);
  glance.change(deactivated, { status: 'deactivated' });
  await first.client.call(listNow);
  await first.kill();
  await first.start();
  host = await startHost();
  for (const image of [deleted, deactivated]) await expect.poll(() => scopesOf(image, [host])).toEqual([]);
  await second.start();
  await hasMembers(first, 3);
  for (const image of [deleted, deactivated]) await expect.poll(() => scopesOf(image)).toEqual([]);
  expect(await scopesOf(kept)).toEqual(['public', 'public', 'public']);
});

test("a project's purge covers its public and transferred images, and lists its files in Nova's _base", async () => {
  await mkdir(join(instances(), '_base'), { recursive: true });
  const pathOf = ({ id }: GlanceImage) => basePathOf(instances(), id);
  for (const image of [published, removed, kept]) await writeFile(pathOf(image), image.bytes);
  glance.delete(removed);
  await first.client.call(listNow);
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
  for (const seeder of [first, second]) await seeder.client.call(listNow);
  for (const image of [published, transferred]) expect(await scopesOf(image)).toEqual([]);
  expect(await scopesOf(kept)).toHaveLength(3);
  expect(await purge()).toContain(pathOf(published));
});
