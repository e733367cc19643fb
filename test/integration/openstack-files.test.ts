// Tests that no method of seeding publishes a file that belongs to Glance or Nova, or that is not an image.
import { mkdir, readdir, symlink, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { createCluster, findFreePort, type Cluster, type Member } from '@quarry/rig';
import { createSeededRandom } from '@quarry/runtime';
import { afterEach, beforeEach, expect, test } from 'vitest';
import { fetchImage } from '../../packages/daemon/src/features/fetch/fetch-image.ts';
import { listImages, listNow, seedImages, showStatus } from '@quarry/daemon';
import { diskBytes } from './support/disk-bytes.ts';

const ID = '6f1c2a4e-0b1d-4c3a-9e55-7a13ad148fcf';
const SHA1 = 'da39a3ee5e6b4b0d3255bfef95601890afd80709';
const ADVICE = 'origin.kind = "glance"';

let cluster: Cluster;
const at = (...path: string[]): string => join(cluster.root, ...path);
const offered = async ({ client }: Member): Promise<string[]> =>
  (await client.call(listImages, {})).map(({ image }) => image).toSorted();

async function put(path: string): Promise<string> {
  await mkdir(dirname(at(path)), { recursive: true });
  await writeFile(at(path), diskBytes(createSeededRandom(1), 100_000));
  return at(path);
}

beforeEach(async () => {
  cluster = await createCluster({ daemons: 'in-process' });
  await put(`glance/images/${ID}`);
});
afterEach(() => cluster.stop());

test('"quarry seed" rejects the Glance store directory with advice, and creates no data directory', async () => {
  await symlink(at('glance/images'), at('link'));
  await symlink(at('glance/images', ID), at('debian.img'));
  for (const path of ['glance/images', 'link', 'debian.img']) {
    const { code, err } = await cluster.run('seed', at(path), '--data', at('data'));
    expect({ path, code, err }).toEqual({ path, code: 2, err: expect.stringContaining(ADVICE) });
  }
  expect(await readdir(cluster.root)).not.toContain('data');
});

test('a running daemon does not seed OpenStack files, whether given directly, by symlink or by directory', async () => {
  const files = [
    at('glance/images', ID),
    await put(`staging/${ID}.raw`),
    await put(`cache/incomplete/${ID.toUpperCase()}`),
    await put(`instances/_base/${SHA1}`),
    await put(`instances/_base/${SHA1}.part`),
    await put(`instances/${ID}/disk`),
    await put(`instances/${ID}_resize/disk.config`),
    await put(`instances/snapshots/tmpx1/${SHA1.slice(8)}`),
    await put(`cinder/volume-${ID}`),
  ];
  const seeder = await cluster.startSeeder([]);
  for (const [i, file] of files.entries()) {
    const [beside, elsewhere, directory] = [join(dirname(file), `${i}.img`), at(`${i}.img`), at(`directory-${i}`)];
    await symlink(file, beside);
    await symlink(file, elsewhere);
    await symlink(dirname(file), directory);
    for (const path of [file, beside, elsewhere, dirname(file), directory, dirname(dirname(file))]) {
      if (path === cluster.root) continue;
      expect((await seeder.client.call(seedImages, { what: [path] })).images, path).toEqual([]);
    }
  }
  expect(await offered(seeder)).toEqual([]);

  const others = [await put(`media/${ID}/debian.qcow2`), await put(`ubuntu-${ID}.img`), await put('mine/disk')];
  await seeder.client.call(seedImages, { what: others });
  expect(await offered(seeder)).toEqual(['debian.qcow2', 'disk', `ubuntu-${ID}.img`]);
});

test('the directory watcher skips a Glance file that is added later', async () => {
  await mkdir(at('empty'));
  const seeder = await cluster.startSeeder(
    [],
    ['--origin', 'directory', '--origin-path', at('empty'), '--watch', '1h'],
  );
  await put(`empty/${ID}`);
  const { counts } = await seeder.client.call(listNow);
  expect(counts).toEqual({ queued: 0, seeded: 0, skipped: 1 });
  const { skipped } = await seeder.client.call(showStatus);
  expect(skipped).toEqual([{ name: ID, reason: expect.stringContaining(ADVICE) }]);
  const { failures } = await seeder.client.call(seedImages, { what: [ID] });
  expect(failures).toMatchObject([{ code: 'DAEMON_OPENSTACK_FILE' }]);
  expect(await offered(seeder)).toEqual([]);
});

test('a node does not publish a Glance file when it downloads from its own origin', async () => {
  const node = await cluster.startNode('node', ['--origin', 'directory', '--origin-path', at('glance/images')]);
  await expect(fetchImage(node.client, { image: ID, destination: at('out') })).rejects.toThrow(ADVICE);
  expect(await offered(node)).toEqual([]);
});

test('"quarry scan" accepts Glance files', async () => {
  expect((await cluster.run('scan', await put('base.raw'), at('glance/images'))).code).toBe(0);
});

test.for(['an argument', 'the origin'])(
  'a directory that is %s publishes only disk images, and its other files are withdrawn from all hosts',
  async (kind) => {
    await put('mine/debian.img');
    await writeFile(at('mine/credentials'), 'secret\n');
    const origin = ['--origin', 'directory', '--origin-path', at('mine'), '--watch', '1h'];
    const flags = ['--drain', '0s', '--listen', `127.0.0.1:${await findFreePort()}`];
    const start = (...names: string[]): Promise<Member> =>
      kind === 'the origin'
        ? cluster.startSeeder(names, [...origin, ...flags])
        : cluster.startSeeder([at('mine'), ...names.map((name) => at('mine', name))], flags);

    const first = await start('credentials');
    const node = await cluster.startNode('node', ['--bootstrap', first.address]);
    await fetchImage(node.client, { image: 'credentials', destination: at('out') });
    await first.kill('SIGTERM');

    const second = await start();
    await expect.poll(() => offered(second)).toEqual(['debian.img']);
    await expect.poll(() => offered(node)).not.toContain('credentials');
    const { skipped } = await second.client.call(showStatus);
    expect(skipped).toMatchObject([{ name: 'credentials', reason: expect.stringContaining('not a disk image') }]);
    await second.kill('SIGTERM');

    expect(await offered(await start('credentials'))).toEqual(['credentials', 'debian.img']);
  },
);
