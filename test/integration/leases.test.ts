// Tests that a deleted image is removed from a host that never receives its tombstone.
import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { hasSigned, startSmallSite, until, wipeData, type Member } from '@quarry/rig';
import { expect, test } from 'vitest';
import { downloadsCorrectly, statusOf } from './support/daemon-steps.ts';
import { newImage, startSmallGlance } from './support/small-glance.ts';

const DAY_MS = 86_400_000;
const presentBytes = async (host: Member): Promise<number> => (await statusOf(host)).cache.presentBytes;

test('a host deletes an image that all other daemons have forgotten, and the rest after 14 days without a seeder', async () => {
  const deleted = newImage(2, 'private');
  const living = newImage(1, 'private');
  await using site = await startSmallSite(await startSmallGlance([deleted, living]), {
    daemons: 'in-process',
    seeder: { flags: ['--raw-images', 'false'], launch: { hasOwnProcess: true } },
  });
  const { cluster, glance, seeder } = site;
  const node = await site.startNode('node');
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
  cluster.skip(15 * DAY_MS);
  const startLater = () => cluster.startNode('node', seeder.joining);
  const first = await startLater();
  await until(async () => (await readFile(join(node.directory, 'leases.json'), 'utf8')).includes('"isOverdue":true'));
  expect(await presentBytes(first)).toBe(living.bytes.length);
  await first.kill('SIGTERM');
  const second = await startLater();
  await expect.poll(() => presentBytes(second)).toBe(0);
});
