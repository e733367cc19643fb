// Tests that a real seeder creates raw images for the images it cached before an upgrade.
import { execFile } from 'node:child_process';
import { mkdir, readdir, readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { createCluster, type Cluster, type Member } from '@quarry/rig';
import { createSeededRandom } from '@quarry/runtime';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { showStatus } from '../../packages/daemon/src/control/control-api.ts';
import { confirmDeletions, showWatch } from '../../packages/daemon/src/features/watch/api.ts';
import { describeWith } from '../setup/describe-with.ts';
import { imageOfBytes, startSmallGlance, type GlanceImage } from './support/small-glance.ts';

const DISK_BYTES = 2 ** 20;

describeWith(['qemu-utils', 'Landlock'], 'a seeder that polls a Glance containing a compressed image', () => {
  let cluster: Cluster;
  let image: GlanceImage;
  let glance: Awaited<ReturnType<typeof startSmallGlance>>;
  const at = (...names: string[]): string => join(cluster.root, ...names);
  const start = (...flags: string[]): Promise<Member> =>
    cluster.startSeeder([], ['--origin', 'glance', '--origin-url', glance.url, '--watch', '1s', ...flags]);
  const presentBytes = async ({ client }: Member): Promise<number> =>
    (await client.call(showStatus)).cache.presentBytes;
  const seeded = async ({ client }: Member): Promise<number> =>
    (await client.call(showWatch, { limit: 0 })).counts.seeded;

  beforeAll(async () => {
    cluster = await createCluster({ daemons: 'in-process' });
    await writeFile(at('disk'), Buffer.from(createSeededRandom(1).bytes(DISK_BYTES / 2)).toString('hex'));
    await promisify(execFile)('qemu-img', ['convert', '-c', '-f', 'raw', '-O', 'qcow2', at('disk'), at('image')]);
    image = imageOfBytes(await readFile(at('image')), 'public');
    glance = await startSmallGlance([image]);
  });
  afterAll(async () => {
    await cluster.stop();
    glance.stop();
  });

  test('creates the raw image from its cache after a restart, and deletes it together with the image', async () => {
    const earlier = await start('--raw-images', 'false');
    await expect.poll(() => seeded(earlier)).toBe(1);
    const imageBytes = await presentBytes(earlier);
    await earlier.kill('SIGTERM');
    await mkdir(at('seeder', 'converting'));
    await writeFile(at('seeder', 'converting', 'image'), 'left by a crash');

    const seeder = await start();
    await expect.poll(() => presentBytes(seeder)).toBe(imageBytes + DISK_BYTES);
    await expect.poll(() => readdir(join(seeder.directory, 'converting'))).toEqual([]);
    expect((await seeder.client.call(showWatch, { limit: 0 })).readBytes).toBe(0);

    glance.delete(image);
    await seeder.client.call(confirmDeletions);
    await expect.poll(() => presentBytes(seeder)).toBe(0);
  });
});
