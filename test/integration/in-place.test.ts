// A seeder on the host of a real Glance's file store, which gives images from Glance's own files.
import { hash } from 'node:crypto';
import { readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { systemClock } from '@quarry/runtime';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { fetchImage } from '../../packages/daemon/src/features/fetch/fetch-image.ts';
import { purgeImages, showStatus } from '../../packages/daemon/src/control/control-api.ts';
import { listNow, showWatch } from '../../packages/daemon/src/features/watch/api.ts';
import { countWrongBytes, makeImages } from '../../packages/storm/src/toolkit/images.ts';
import type { MadeImage } from '../../packages/storm/src/toolkit/images.ts';
import { describeWithGlance } from '../glance/describe-with-glance.ts';
import { startGlance } from '../glance/start-glance.ts';
import type { Glance } from '../glance/start-glance.ts';
import { createCluster } from './support/cluster.ts';
import type { Cluster, Member } from './support/cluster.ts';

const CHUNK_BYTES = 65_536;

/** The digests of the chunks of uncompressed qcow2 files. */
async function chunksOf(images: readonly MadeImage[]): Promise<Set<string>> {
  const digests = new Set<string>();
  for (const { path } of images) {
    const bytes = await readFile(path);
    for (let at = 0; at < bytes.length; at += CHUNK_BYTES)
      digests.add(hash('sha256', bytes.subarray(at, at + CHUNK_BYTES)));
  }
  return digests;
}

describeWithGlance('a seeder without a second copy', () => {
  let cluster: Cluster;
  let glance: Glance;
  let seeder: Member;
  let images: readonly MadeImage[];
  const ids: string[] = [];

  beforeAll(async () => {
    cluster = await createCluster();
    // Without Keystone there are no administrators, and only they may make public images.
    const policy = join(cluster.root, 'policy.yaml');
    await writeFile(policy, '"publicize_image": ""\n');
    const extraConfig = `[oslo_policy]\npolicy_file = ${policy}\n`;
    glance = await startGlance({ dir: join(cluster.root, 'glance'), extraConfig });
    images = await makeImages({ dir: join(cluster.root, 'source'), seed: 12, baseBytes: 6 * 2 ** 20, snapshots: 2 });
    for (const { name, path } of images) {
      const { id } = await glance.createImage({ name, path, diskFormat: 'qcow2', more: { visibility: 'public' } });
      ids.push(id);
    }
    const store = ['--origin', 'glance-store', '--origin-path', glance.imagesDir, '--origin-url', glance.url];
    seeder = await cluster.startSeeder([], [...store, '--in-place', 'true', '--watch', '1h']);
  });
  afterAll(async () => {
    await glance.stop();
    await cluster.stop();
  });

  const seeded = async (count: number): Promise<void> => {
    const late = AbortSignal.timeout(60_000);
    for (;;) {
      const { counts, reads } = await seeder.client.call(showWatch, { limit: 0 }, { signal: late });
      if (counts.seeded === count && reads.length === 0) return;
      await systemClock.sleep(20, { signal: late });
    }
  };
  /** By a node that has nothing yet. */
  const fetchNew = async (name: string, i: number): Promise<void> => {
    const node = await cluster.startNode(name, ['--bootstrap', seeder.address]);
    const destination = join(node.directory, 'image.qcow2');
    await fetchImage(node.client, { image: ids[i] ?? '', destination });
    expect(await countWrongBytes(images[i]?.path ?? '', destination)).toBe(0);
    await node.process.stop();
  };

  test('gives Glance’s own bytes, and goes on with a snapshot when its base is deleted', async () => {
    await seeded(images.length);
    const { store } = await seeder.client.call(showStatus);
    expect(store.presentBytes).toBeGreaterThan(6 * 2 ** 20);
    expect(store.storedBytes).toBe(0);
    await fetchNew('first', 1);

    await glance.delete(ids[0] ?? '');
    await seeder.client.call(listNow);
    await seeded(images.length - 1);
    // The other images keep their manifests, so the seeder copies the chunks that they had in the deleted file.
    const shared = (await chunksOf(images.slice(0, 1))).intersection(await chunksOf(images.slice(1)));
    const { storedBytes } = (await seeder.client.call(showStatus)).store;
    expect(storedBytes).toBeLessThanOrEqual(shared.size * CHUNK_BYTES);
    await fetchNew('second', 1);
  });

  test('lets go of purged images at once, and leaves Glance’s files alone', async () => {
    await seeder.client.call(purgeImages, { what: 'all', isClusterWide: false });
    expect((await seeder.client.call(showStatus)).store).toMatchObject({ packs: 0, presentBytes: 0 });
    expect(await countWrongBytes(images[1]?.path ?? '', join(glance.imagesDir, ids[1] ?? ''))).toBe(0);
  });
});
