// A seeder of a real Glance serves public images from its cache, even after their base image is deleted.
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import {
  countWrongBytes,
  createCluster,
  makeImages,
  until,
  type Cluster,
  type GeneratedImage,
  type Member,
} from '@quarry/rig';
import { readAccessLog, readsOfImageData, startGlance, type Glance } from '@quarry/rig/openstack';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { fetchImage } from '../../packages/daemon/src/features/fetch/fetch-image.ts';
import { purgeImages, showStatus } from '../../packages/daemon/src/control/control-api.ts';
import { listNow, showWatch } from '../../packages/daemon/src/features/watch/api.ts';
import { describeWithGlance } from '../glance/describe-with-glance.ts';

describeWithGlance('a seeder with images that share chunks', () => {
  let cluster: Cluster;
  let glance: Glance;
  let seeder: Member;
  let images: readonly GeneratedImage[];
  const ids: string[] = [];

  beforeAll(async () => {
    cluster = await createCluster({ daemons: 'in-process' });
    // By default, only administrators can create public images, and without Keystone nobody is an administrator.
    const policy = join(cluster.root, 'policy.yaml');
    await writeFile(policy, '"publicize_image": ""\n');
    const extraConfig = `[oslo_policy]\npolicy_file = ${policy}\n`;
    glance = await startGlance({ dir: join(cluster.root, 'glance'), extraConfig });
    images = await makeImages({ dir: join(cluster.root, 'source'), seed: 12, baseBytes: 6 * 2 ** 20, snapshots: 2 });
    for (const { name, path } of images) {
      const { id } = await glance.createImage({ name, path, diskFormat: 'qcow2', more: { visibility: 'public' } });
      ids.push(id);
    }
    seeder = await cluster.startSeeder([], ['--origin', 'glance', '--origin-url', glance.url, '--watch', '1h']);
  });
  afterAll(async () => {
    await glance.stop();
    await cluster.stop();
  });

  const seeded = (count: number) =>
    until(async () => {
      const { counts, reads } = await seeder.client.call(showWatch, { limit: 0 });
      return counts.seeded === count && reads.length === 0;
    });
  /** Downloads an image on a new node with an empty cache. */
  const fetchNew = async (name: string, i: number): Promise<void> => {
    const node = await cluster.startNode(name, ['--bootstrap', seeder.address]);
    const destination = join(node.directory, 'image.qcow2');
    await fetchImage(node.client, { image: ids[i] ?? '', destination });
    expect(await countWrongBytes(images[i]?.path ?? '', destination)).toBe(0);
    await node.process.stop();
  };

  test('reads a snapshot from Glance once, and keeps serving it after its base image is deleted', async () => {
    await seeded(images.length);
    await fetchNew('first', 1);

    await glance.delete(ids[0] ?? '');
    await seeder.client.call(listNow);
    await seeded(images.length - 1);
    // The remaining images keep their manifests, and the cache retains the chunks that they share with the deleted
    // image.
    await fetchNew('second', 1);
    expect(readsOfImageData(await readAccessLog(glance), ids[1] ?? '')).toHaveLength(1);
  });

  test('removes purged images from the cache immediately', async () => {
    await seeder.client.call(purgeImages, { what: 'all', isClusterWide: false });
    expect((await seeder.client.call(showStatus)).cache).toMatchObject({ packs: 0, presentBytes: 0 });
  });
});
