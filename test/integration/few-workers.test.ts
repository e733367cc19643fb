// A new seeder reads slowly from a Glance with two workers. The second worker must stay free for Glance's users.
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { createCluster, startGatewayNode, startGlanceSeeder, until } from '@quarry/rig';
import { readAccessLog, readsOfImageData, startGlance } from '@quarry/rig/openstack';
import { expect, onTestFinished, test } from 'vitest';
import { seedImages, showStatus } from '../../packages/daemon/src/control/control-api.ts';
import { showWatch } from '../../packages/daemon/src/features/watch/api.ts';
import { describeWithGlance } from '../glance/describe-with-glance.ts';
import { makeBytes } from '../openstack/scenarios/make-bytes.ts';

/** Larger than a connection's buffers, so that a slow read keeps its Glance worker busy. */
const IMAGE_BYTES = 24 * 2 ** 20;
/** At this rate, no background read finishes during the test. */
const WATCH = ['--watch', '1h', '--watch-rate', '32KiB/s', '--raw-images', 'false'];

describeWithGlance('a Glance with two workers', () => {
  test("limits a seeder's background reads to one worker, so that Glance still serves its users and a waiting host", async () => {
    const cluster = await createCluster({ daemons: 'in-process' });
    onTestFinished(() => cluster.stop());
    const policy = join(cluster.root, 'policy.yaml');
    await writeFile(policy, 'publicize_image: "@"\n');
    const extraConfig = `[oslo_policy]\npolicy_file = ${policy}\n`;
    const glance = await startGlance({
      dir: join(cluster.root, 'glance'),
      extraConfig,
      workers: 2,
      socketTimeoutS: 600,
    });
    onTestFinished(() => glance.stop());
    const create = async (name: string, visibility: string, imageBytes: number) => {
      const bytes = makeBytes(name, imageBytes);
      const more = { visibility, owner: 'alpha' };
      return { id: (await glance.createImage({ name, diskFormat: 'raw', bytes, more })).id, bytes };
    };
    const publicImages = [];
    for (const name of ['one', 'two', 'three']) publicImages.push(await create(name, 'public', IMAGE_BYTES));
    const named = await create('named', 'private', 2 ** 20);
    const prefetched = await create('prefetched', 'private', 2 ** 20);

    const seeder = await startGlanceSeeder(cluster, glance.url, { flags: WATCH, launch: { hasOwnProcess: true } });
    const { client } = seeder.member();
    const node = await startGatewayNode(cluster, 'host', glance.url, seeder.joining);
    await until(async () => (await node.client.call(showStatus)).members === 2);
    const findReads = async () => (await client.call(showWatch, { limit: 0 })).reads;
    await until(async () => (await findReads()).some(({ doneBytes }) => doneBytes > 0));
    const slow = (await findReads())[0]?.image;
    const commands = Promise.allSettled([
      client.call(seedImages, { what: [named.id] }),
      cluster.run('prefetch', prefetched.id, '--hosts', node.id, '--data', seeder.directory),
    ]);
    await until(async () => (await findReads()).some(({ image }) => image === prefetched.id));

    expect((await fetch(`${glance.url}/v2/images`)).status).toBe(200);
    const awaited = publicImages.find(({ id }) => id !== slow);
    const response = await fetch(`${node.url}/v2/images/${awaited?.id}/file`);
    expect(awaited?.bytes.equals(await response.bytes())).toBe(true);
    await expect.poll(() => seeder.countSigned()).toEqual({ offered: 0, adopted: 0, chunked: 1 });

    await seeder.kill();
    await commands;
    const reads = readsOfImageData(await readAccessLog(glance)).map(({ path }) => path);
    expect(reads.toSorted()).toEqual([slow, awaited?.id].map((id) => `/v2/images/${id}/file`).toSorted());
  });
});
