// Tests nodes that use a real Glance as their origin, without a seeder.
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import {
  countWrongBytes,
  createCluster,
  makeImages,
  runInProcess,
  type Cluster,
  type GeneratedImage,
  type Member,
} from '@quarry/rig';
import { startGlance, type Glance } from '@quarry/rig/openstack';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { fetchImage, type FetchToFileReport } from '../../packages/daemon/src/features/fetch/fetch-image.ts';
import { showStatus } from '@quarry/daemon';
import { describeWithGlance } from '../glance/describe-with-glance.ts';

describeWithGlance('nodes with a real Glance as their origin', () => {
  let cluster: Cluster;
  let glance: Glance;
  let images: readonly GeneratedImage[];
  let first: Member;
  const ids: string[] = [];
  const originFlags = (): string[] => ['--origin', 'glance', '--origin-url', glance.url];

  beforeAll(async () => {
    cluster = await createCluster({ daemons: 'in-process' });
    // By default, only administrators can create public images, and without Keystone nobody is an administrator.
    const policy = join(cluster.root, 'policy.yaml');
    await writeFile(policy, '"publicize_image": ""\n');
    const extraConfig = `[oslo_policy]\npolicy_file = ${policy}\n`;
    glance = await startGlance({ dir: join(cluster.root, 'glance'), extraConfig });
    images = await makeImages({ dir: join(cluster.root, 'source'), seed: 11, baseBytes: 6 * 2 ** 20, snapshots: 2 });
    const record = { diskFormat: 'qcow2', more: { visibility: 'public' } } as const;
    for (const { name, path } of images) ids.push((await glance.createImage({ name, path, ...record })).id);
    first = await cluster.startNode('first', originFlags());
  });
  afterAll(async () => {
    await glance?.stop();
    await cluster.stop();
  });

  const fetchOf = async (node: Member, i: number): Promise<FetchToFileReport> => {
    const destination = join(node.directory, `${i}.qcow2`);
    const report = await fetchImage(node.client, { image: ids[i] ?? '', destination, checkHash: true });
    expect(await countWrongBytes(images[i]?.path ?? '', destination)).toBe(0);
    return report;
  };

  test("downloads an image from Glance when no peer has it, and verifies Glance's hash", async () => {
    const report = await fetchOf(first, 0);
    expect(report.bytesBySource.origin).toBeGreaterThan(0);
    expect(report.isHashChecked).toBe(true);
  });

  test('reads from Glance instead of trusting another node that downloaded the image', async () => {
    const second = await cluster.startNode('second', [...originFlags(), '--bootstrap', first.address]);
    const report = await fetchOf(second, 0);
    expect(report.bytesBySource).toMatchObject({ seeder: 0, peer: 0 });
    expect(report.bytesBySource.origin).toBeGreaterThan(0);
    await second.process.stop();
  });

  test("always verifies an unsigned image against Glance's hash, and does not cache it", async () => {
    const request = { image: ids[1] ?? '', destination: join(first.directory, 'unsigned') };
    expect(await fetchImage(first.client, request)).toMatchObject({ isSigned: false, isHashChecked: true });
    expect((await first.client.call(showStatus)).cache.presentBytes).toBe(0);
  });

  test("downloads from a seeder that was given the image's Glance ID", async () => {
    const seeder = await cluster.startSeeder([ids[2] ?? ''], originFlags());
    const node = await cluster.startNode('third', ['--bootstrap', seeder.address]);
    const report = await fetchOf(node, 2);
    expect(report.bytesBySource.seeder).toBeGreaterThan(0);
    await node.process.stop();
    await seeder.process.stop();
  });

  test('exits with the matching code for a deactivated, deleted or unknown image, and times out if Glance hangs', async () => {
    const path = join(cluster.root, 'tiny');
    await writeFile(path, 'tiny');
    const created = await glance.createImage({ name: 'tiny', path, diskFormat: 'raw' });
    const codeOf = async (image: string, node = first): Promise<{ code: string; exit: number | null }> => {
      const flags = ['--socket', join(node.directory, 'control.sock'), '--json'];
      const { err, code } = await runInProcess(['fetch', image, join(cluster.root, 'never'), ...flags]);
      return { code: (JSON.parse(err) as { error: { code: string } }).error.code, exit: code };
    };
    await glance.deactivate(created.id);
    expect((await codeOf(created.id)).exit).toBe(4);
    await glance.delete(created.id);
    expect((await codeOf(created.id)).exit).toBe(3);
    expect((await codeOf('00000000-0000-4000-8000-000000000000')).exit).toBe(3);
    const impatient = await cluster.startNode('impatient', [...originFlags(), '--origin-idle-timeout', '1s']);
    await glance.pause();
    try {
      let exit: number | null | undefined;
      const fetching = codeOf(ids[2] ?? '', impatient).then((result) => (exit = result.exit));
      await Promise.all([fetching, cluster.skipUntil(2_000, () => exit !== undefined)]);
      expect(exit).toBe(4); // no peer has the image, and Glance hangs
    } finally {
      glance.resume();
    }
  });
});
