// A new version uses the data directory of an older one. Members of two versions need not understand each other.
import { randomBytes } from 'node:crypto';
import { readdir, readFile, rm, writeFile } from 'node:fs/promises';
import { join, resolve } from 'node:path';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { buildOf, findCommit } from './support/build-of.ts';
import { describeIf } from '../setup/describe-with.ts';
import { createCluster, daemonScript as newScript } from './support/cluster.ts';
import type { Cluster } from './support/cluster.ts';
import { fetchImage, showStatus } from '../../packages/daemon/src/control/control-api.ts';

// below node_modules, so that the native add-ons are found as they are from dist/
const directory = resolve(import.meta.dirname, '../../node_modules/.cache/quarry-upgrade-test');

/** The oldest build whose data directory the current one must read. */
const OLDEST = '7d68c7ffdb24e934e6dbcdf1876d798f2893e992';
const commit = await findCommit(OLDEST);
if (commit === undefined && process.env.CI !== undefined)
  throw new Error('this clone does not have the oldest supported build: clone with its history');

describeIf(commit === undefined ? ['the history of the repository'] : [], 'the oldest build that is supported', () => {
  let cluster: Cluster;
  let oldScript: string;

  beforeAll(async () => {
    oldScript = await buildOf(OLDEST, directory);
    cluster = await createCluster();
  });
  afterAll(async () => {
    await cluster?.stop();
    await rm(directory, { recursive: true, force: true });
  });

  test('leaves a data directory in which this one finds the identity and the images of the host', async () => {
    const content = randomBytes(4 * 2 ** 20 + 4_321);
    await writeFile(join(cluster.root, 'image.raw'), content);
    const seeder = await cluster.startSeeder([join(cluster.root, 'image.raw')], [], [oldScript]);
    const flags = ['--bootstrap', seeder.address, '--trust', seeder.id];
    const before = await cluster.startNode('node', flags, [oldScript]);
    const destination = join(before.directory, 'image.raw');
    const request = { image: 'image.raw', destination, overwrite: true };
    await before.client.call(fetchImage, request);
    await before.process.stop();
    await seeder.kill();

    const after = await cluster.startNode('node', flags, [newScript]);
    expect(after.id).toBe(before.id);
    const { bytesBySource } = await after.client.call(fetchImage, request);
    expect(bytesBySource).toMatchObject({ peer: 0, seeder: 0, origin: 0 });
    expect(content.equals(await readFile(destination))).toBe(true);
  });

  test('leaves private images that shared packs, and this one deletes them', async () => {
    const files = ['first.raw', 'second.raw'].map((name) => join(cluster.root, name));
    const common = randomBytes(2 ** 20);
    for (const file of files) await writeFile(file, Buffer.concat([common, randomBytes(2 ** 20)]));
    await rm(join(cluster.root, 'seeder'), { recursive: true, force: true });
    const before = await cluster.startSeeder(files, ['--domain', 'project:a'], [oldScript]);
    await before.process.stop();
    const descriptors = async (): Promise<string[]> =>
      (await readdir(join(before.directory, 'store/packs'), { recursive: true })).filter((name) =>
        name.endsWith('.descriptor'),
      );
    expect(await descriptors()).toHaveLength(2);

    const after = await cluster.startNode('seeder', [], [newScript]);
    expect((await after.client.call(showStatus)).store.presentBytes).toBe(0);
    expect(await descriptors()).toEqual([]);
  });
});
