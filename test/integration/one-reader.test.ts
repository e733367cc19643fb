// Several hosts boot from a private image that no seeder has read yet. The first streams it from Glance, and the others
// share one read by a seeder.
import { join } from 'node:path';
import { imageRef } from '@quarry/content';
import {
  createCluster,
  startGatewayNode,
  startGlanceSeeder,
  until,
  type Cluster,
  type GatewayNode,
  type Seeder,
} from '@quarry/rig';
import { readAccessLog, readsOfImageData, startGlance, type Glance } from '@quarry/rig/openstack';
import { silentLogger, systemClock } from '@quarry/runtime';
import { createDiskCache } from '@quarry/cache';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';
import { showStatus } from '../../packages/daemon/src/control/control-api.ts';
import { listNow } from '../../packages/daemon/src/features/watch/api.ts';
import { describeWithGlance } from '../glance/describe-with-glance.ts';
import { makeBytes } from '../openstack/scenarios/make-bytes.ts';

const IMAGE_BYTES = 32 * 2 ** 20;
const HOSTS = ['first', 'second', 'third'];
const NO_RAW_IMAGES = ['--raw-images', 'false'];

/** Returns the manifest IDs in an image's records, read from the cache of a stopped seeder. */
async function manifestsOn({ directory }: Seeder, id: string): Promise<string[]> {
  const deps = { clock: systemClock, logger: silentLogger };
  const cache = await createDiskCache(deps, { directory: join(directory, 'cache') });
  try {
    return [...new Set((await cache.images.findRecords(imageRef(id))).map(({ manifest }) => manifest))];
  } finally {
    await cache.close();
  }
}

describeWithGlance('downloads of an uncached private image on three hosts', () => {
  let services: Cluster;
  let glance: Glance;

  beforeAll(async () => {
    services = await createCluster({ daemons: 'in-process' });
    glance = await startGlance({ dir: join(services.root, 'glance') });
  });
  afterAll(async () => {
    await glance?.stop();
    await services?.stop();
  });

  const openCluster = async (): Promise<Cluster> => {
    const cluster = await createCluster({ daemons: 'in-process' });
    onTestFinished(() => cluster.stop());
    return cluster;
  };
  const startHosts = async (cluster: Cluster, seeders: readonly Seeder[]): Promise<GatewayNode[]> => {
    const flags = seeders.flatMap(({ joining }) => joining);
    const nodes = await Promise.all(HOSTS.map((name) => startGatewayNode(cluster, name, glance.url, flags)));
    for (const { client } of [...nodes, ...seeders.map((seeder) => seeder.member())])
      await until(async () => (await client.call(showStatus)).members === nodes.length + seeders.length);
    return nodes;
  };
  /**
   * Creates a private snapshot. Its packs use a random salt, so two seeders that each chunked it would produce
   * different manifests.
   */
  const createImage = async (name: string) => {
    const bytes = makeBytes(name, IMAGE_BYTES);
    const more = { visibility: 'private', owner: 'alpha', image_type: 'snapshot' };
    return { id: (await glance.createImage({ name, diskFormat: 'raw', bytes, more })).id, bytes };
  };
  const downloadOnAll = async (nodes: readonly GatewayNode[], { id, bytes }: { id: string; bytes: Buffer }) => {
    const reads = nodes.map(async ({ url }) => {
      const response = await fetch(`${url}/v2/images/${id}/file`);
      return bytes.equals(Buffer.from(await response.arrayBuffer()));
    });
    expect(await Promise.all(reads)).not.toContain(false);
  };
  const expectReads = async (id: string, count: number): Promise<void> => {
    const listStatuses = async () => readsOfImageData(await readAccessLog(glance), id).map(({ status }) => status);
    await expect.poll(listStatuses).toEqual(Array(count).fill(200));
  };

  test('streams to the first host without a warning, and reads the image only once more for all hosts', async () => {
    const cluster = await openCluster();
    const seeder = await startGlanceSeeder(cluster, glance.url, { flags: NO_RAW_IMAGES });
    const nodes = await startHosts(cluster, [seeder]);
    const [first, ...others] = nodes as [GatewayNode, ...GatewayNode[]];
    const image = await createImage('one seeder');
    await downloadOnAll([first], image);
    await expectReads(image.id, 1);
    expect(await seeder.countSigned()).toMatchObject({ chunked: 0 });
    const socket = ['--socket', join(first.directory, 'control.sock')];
    expect((await cluster.run('explain', image.id, ...socket)).out).toContain('was not cached');
    expect((await cluster.run('status', ...socket)).out).not.toContain('seeder has signed');

    await downloadOnAll(others, image);
    await downloadOnAll([first], image);
    await expectReads(image.id, 2);
    for (const node of nodes) expect((await node.client.call(showStatus)).cache.presentBytes).toBe(IMAGE_BYTES);
    await glance.delete(image.id);
  });

  test('lets only one of two seeders read the image while both poll Glance, and both sign the same manifest', async () => {
    const cluster = await openCluster();
    const flags = [...NO_RAW_IMAGES, '--watch', '1h'];
    const first = await startGlanceSeeder(cluster, glance.url, { name: 'seeder-1', flags });
    const secondFlags = [...flags, ...first.joining];
    const second = await startGlanceSeeder(cluster, glance.url, { name: 'seeder-2', flags: secondFlags });
    await first.kill('SIGTERM');
    await first.start(second.joining);
    const seeders = [first, second];
    const nodes = await startHosts(cluster, seeders);

    const image = await createImage('two seeders');
    await downloadOnAll(nodes.slice(0, 1), image);
    const listing = seeders.map((seeder) => seeder.member().client.call(listNow));
    await Promise.all([downloadOnAll(nodes.slice(1), image), ...listing]);
    const countSigned = () => Promise.all(seeders.map((seeder) => seeder.countSigned()));
    await until(async () => (await countSigned()).every(({ chunked, adopted }) => chunked + adopted > 0));
    expect((await countSigned()).toSorted((a, b) => a.adopted - b.adopted)).toEqual([
      { offered: 0, adopted: 0, chunked: 1 },
      { offered: 0, adopted: 1, chunked: 0 },
    ]);
    await expectReads(image.id, 2);

    await Promise.all(seeders.map((seeder) => seeder.kill('SIGTERM')));
    const manifests = await manifestsOn(first, image.id);
    expect(manifests).toHaveLength(1);
    expect(await manifestsOn(second, image.id)).toEqual(manifests);
  });
});
