// What a seeder reports about a compressed snapshot, and about snapshots that it has not read.
import { execFile } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { expect, onTestFinished, test } from 'vitest';
import { showMetrics } from '../../packages/daemon/src/control/control-api.ts';
import { startPrefetch } from '../../packages/daemon/src/features/prefetch/api.ts';
import { describeWith } from '../setup/describe-with.ts';
import { statusOf } from './support/attacked-cluster.ts';
import { createCluster } from './support/cluster.ts';
import { startGlanceSeeder } from './support/glance-seeder.ts';
import { imageOfBytes, startSmallGlance } from './support/small-glance.ts';
import { until } from './support/until.ts';

const DISK_BYTES = 4 * 2 ** 20;

async function startCloud() {
  const cluster = await createCluster();
  onTestFinished(() => cluster.stop());
  const raw = join(cluster.root, 'disk');
  // Half of each byte is random, so that qemu-img compresses the clusters.
  await writeFile(
    raw,
    randomBytes(DISK_BYTES).map((byte) => byte & 0x0f),
  );
  await promisify(execFile)('qemu-img', ['convert', '-c', '-f', 'raw', '-O', 'qcow2', raw, `${raw}.qcow2`]);
  const fields = { name: 'web-shelved', created_at: new Date().toISOString() };
  const snapshot = { ...imageOfBytes(await readFile(`${raw}.qcow2`), 'private'), fields };
  const glance = await startSmallGlance([snapshot]);
  onTestFinished(glance.stop);
  return { cluster, snapshot, url: glance.url };
}

describeWith(['qemu-utils', 'Landlock'], 'the count of ready snapshots', () => {
  test('has a compressed snapshot as ready only while no host prepares disks', async () => {
    const { cluster, snapshot, url } = await startCloud();
    const seeder = await startGlanceSeeder(cluster, url, { flags: ['--watch', '1m'] });
    const readiness = async () => (await statusOf(seeder.member())).readiness;
    await cluster.startNode('plain', seeder.joining);
    await until(async () => (await seeder.hasView(snapshot.id)) && (await statusOf(seeder.member())).members === 2);
    await seeder.member().client.call(startPrefetch, { images: [snapshot.id], nodes: [], zones: [], percent: 100 });
    await until(async () => (await readiness())?.readySnapshots === 1);

    const nova = ['--unshelve-nova', 'http://127.0.0.1:1', '--unshelve-instances', join(cluster.root, 'instances')];
    await cluster.startNode('preparing', [...seeder.joining, ...nova]);
    await until(async () => (await readiness())?.readySnapshots === 0);
    expect(await readiness()).toEqual({ snapshots: 1, readySnapshots: 0, storeBytes: DISK_BYTES });
    expect(await seeder.member().client.call(showMetrics)).toMatch(/^quarry_shelved_count_is_exact 1$/m);
  });

  test('is not exact on a seeder that has not read a snapshot', async () => {
    const { cluster, url } = await startCloud();
    const seeder = (await startGlanceSeeder(cluster, url)).member();
    await until(async () => (await statusOf(seeder)).readiness?.snapshots === 1);
    const { out } = await cluster.run('status', '--socket', join(seeder.directory, 'control.sock'));
    expect(out).toMatch(/Shelved +0 of 1 .*\n +This seeder has not read 1 of them/);
    expect(await seeder.client.call(showMetrics)).toMatch(/^quarry_shelved_count_is_exact 0$/m);
  });
});
