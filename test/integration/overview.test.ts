// Tests the console's overview page with real daemons and default settings.
import { mkdir, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { createCluster, until } from '@quarry/rig';
import { summaryPaths } from '@quarry/summaries';
import type { ClusterSummary, DownloadSummary, HealthSummary, Overview } from '@quarry/summaries';
import { createSeededRandom } from '@quarry/runtime';
import { expect, onTestFinished, test } from 'vitest';
import { fetchImage } from '../../packages/daemon/src/features/fetch/fetch-image.ts';
import { pause, showStatus } from '../../packages/daemon/src/control/control-api.ts';
import { diskBytes } from './support/disk-bytes.ts';

const IMAGE_BYTES = 2 ** 22;
const LONG_POLL = { timeout: 60_000, interval: 200 };
const sum = (values: readonly number[]): number => values.reduce((total, value) => total + value, 0);

test('"quarry console" shows the cluster and its earlier downloads immediately, even after a restart', async () => {
  const cluster = await createCluster({ daemons: 'in-process' });
  onTestFinished(() => cluster.stop());
  const store = join(cluster.root, 'images');
  await mkdir(store);
  await writeFile(join(store, 'base'), diskBytes(createSeededRandom(4), IMAGE_BYTES));
  const seeder = await cluster.startSeeder([store]);
  const joins = ['--bootstrap', seeder.address];
  const nodes = await Promise.all([
    cluster.startNode('a', joins),
    cluster.startNode('b', joins, { hasOwnProcess: true }),
  ]);
  for (const [index, { client }] of nodes.entries()) {
    await until(async () => (await client.call(showStatus, {})).tracker?.peer === seeder.id);
    await fetchImage(client, { image: 'base', destination: join(cluster.root, `${index}.img`) });
  }
  const open = async (name: string) => {
    const { out } = await cluster.run('console', '--data', join(cluster.root, name));
    const [, origin, token] = /^(http:\/\/127\.0\.0\.1:\d+)\/#token=(\S+)\n[^]*ssh -L/.exec(out) ?? [];
    expect((await fetch(`${origin}/v1/status`)).status).toBe(401);
    const headers = { authorization: `Bearer ${token}` };
    return async <T>(path: string) => (await (await fetch(`${origin}${path}`, { headers })).json()) as T;
  };
  let get = await open('seeder');
  const overview = () => get<Overview>(summaryPaths.overview);

  // Individual samples are rounded, so compare totals in units of the image size.
  const inImages = (bytes: number): number => Math.round((100 * bytes) / IMAGE_BYTES) / 100;
  await expect.poll(async () => inImages(sum((await overview()).store.deliveredBytes)), LONG_POLL).toBe(2);
  const { hosts } = await overview();
  const savings = async () => (await overview()).savings;
  const fromSeeder = sum(hosts.map(({ bytesBySource }) => bytesBySource.seeder));
  await expect.poll(async () => inImages((await savings())?.week.sentBytes ?? 0), LONG_POLL).toBe(inImages(fromSeeder));
  const week = (await savings())?.week;
  expect(week?.requestedBytes).toBe(2 * IMAGE_BYTES);
  expect(hosts).toMatchObject(nodes.map(() => ({ downloads: { running: 0, done: 1 }, totalBytes: IMAGE_BYTES })));
  expect(await get<DownloadSummary[]>(summaryPaths.clusterFetches)).toMatchObject([
    { image: 'base' },
    { image: 'base' },
  ]);
  expect((await get<ClusterSummary>(summaryPaths.cluster)).members.filter(({ stats }) => stats)).toHaveLength(3);
  const ofNode = await (await open('a'))<Overview>(summaryPaths.overview);
  expect(ofNode).toMatchObject({ hosts: [{}], onlyThisHost: expect.stringContaining('quarry console') });

  await nodes[0].client.call(pause, {});
  await nodes[1].kill();
  const problems = async () => (await get<HealthSummary>(summaryPaths.health)).findings.map(({ cause }) => cause);
  await expect.poll(problems, LONG_POLL).toEqual(expect.arrayContaining(['offline', 'paused']));

  // A host with a new identity must not report the totals that the seeder already has under its old one.
  await nodes[0].kill('SIGTERM');
  await rm(join(nodes[0].directory, 'identity.key'));
  const renewed = await cluster.startNode('a', joins);
  const reports = async () => (await get<ClusterSummary>(summaryPaths.cluster)).members.filter(({ stats }) => stats);
  await expect.poll(reports, LONG_POLL).toContainEqual(expect.objectContaining({ peer: renewed.id }));
  expect(await savings()).toMatchObject({ week });

  await seeder.kill('SIGTERM');
  await cluster.startSeeder([store]);
  get = await open('seeder');
  await expect.poll(savings, LONG_POLL).toMatchObject({ week });
}, 240_000);
