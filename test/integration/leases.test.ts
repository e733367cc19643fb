// Tests that a deleted image is removed from a host that never receives its tombstone.
import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import {
  createCluster,
  hasSigned,
  startGatewayNode,
  startGlanceSeeder,
  until,
  wipeData,
  type Member,
} from '@quarry/rig';
import { expect, onTestFinished, test } from 'vitest';
import { downloadsCorrectly, statusOf, usesTracker } from './support/attacked-cluster.ts';
import { newImage, startSmallGlance } from './support/small-glance.ts';

const IN_15_DAYS = `const { now } = Date; Date.now = () => now() + ${15 * 86_400_000};`;
const presentBytes = async (host: Member): Promise<number> => (await statusOf(host)).cache.presentBytes;

test('a host deletes an image that all other daemons have forgotten, and the rest after 14 days without a seeder', async () => {
  const deleted = newImage(2, 'private');
  const living = newImage(1, 'private');
  const glance = await startSmallGlance([deleted, living]);
  onTestFinished(() => glance.stop());
  const cluster = await createCluster();
  onTestFinished(() => cluster.stop());
  const seeder = await startGlanceSeeder(cluster, glance.url, { flags: ['--raw-images', 'false'] });
  const node = await startGatewayNode(cluster, 'node', glance.url, seeder.joining);
  await usesTracker(node, seeder.id);
  for (const image of [deleted, living]) {
    await seeder.seed(image.id, { getsRawImage: false });
    expect(await downloadsCorrectly(node, image)).toBe(true);
  }
  await hasSigned(node, [deleted.id, living.id]);

  await seeder.kill();
  await wipeData(seeder.directory);
  glance.delete(deleted);
  await seeder.start();
  await expect.poll(() => presentBytes(node)).toBe(living.bytes.length);

  await node.kill('SIGTERM');
  await seeder.kill();
  const env = { ...process.env, NODE_OPTIONS: `--import=data:text/javascript,${encodeURIComponent(IN_15_DAYS)}` };
  const startLater = () => cluster.startNode('node', seeder.joining, { env });
  const first = await startLater();
  await until(async () => (await readFile(join(node.directory, 'leases.json'), 'utf8')).includes('"isOverdue":true'));
  expect(await presentBytes(first)).toBe(living.bytes.length);
  await first.kill();
  const second = await startLater();
  await expect.poll(() => presentBytes(second)).toBe(0);
});
