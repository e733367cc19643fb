// Tests that a cache's files stay within cache.maxBytes while real daemons transfer more data than that.
import { randomBytes } from 'node:crypto';
import { readdirSync, statSync } from 'node:fs';
import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { createCluster, hasSigned, startGatewayNode, startGlanceSeeder, until } from '@quarry/rig';
import { systemClock } from '@quarry/runtime';
import { expect, onTestFinished, test } from 'vitest';
import { showStatus } from '../../packages/daemon/src/control/control-api.ts';
import { startPrefetch } from '../../packages/daemon/src/features/prefetch/api.ts';
import { newImage, startSmallGlance, type GlanceImage } from './support/small-glance.ts';

const MIB = 2 ** 20;
const CACHE_MIB = 24;
/** The index and the descriptors do not count toward the limit. */
const MAX_BYTES = (CACHE_MIB + 1) * MIB;

async function startSite(images: readonly GlanceImage[]) {
  const glance = await startSmallGlance(images);
  onTestFinished(() => glance.stop());
  const cluster = await createCluster({ daemons: 'in-process' });
  onTestFinished(() => cluster.stop());
  const seeder = await startGlanceSeeder(cluster, glance.url);
  const host = await startGatewayNode(cluster, 'host', glance.url, [...seeder.joining, `--cache-size=${CACHE_MIB}MiB`]);
  for (const { id } of images) await seeder.seed(id, { getsRawImage: false });
  await until(async () => (await host.client.call(showStatus)).tracker?.peer === seeder.id);
  const directory = join(host.directory, 'cache');
  const measure = async (): Promise<number> => {
    await systemClock.sleep(5);
    const names = ['.', ...readdirSync(directory, { recursive: true, encoding: 'utf8' })];
    // A file can be evicted during the scan.
    const blocksOf = (name: string): number => statSync(join(directory, name), { throwIfNoEntry: false })?.blocks ?? 0;
    return 512 * names.reduce((sum, name) => sum + blocksOf(name), 0);
  };
  /** Resolves to the cache's largest size on disk while `work` runs. */
  const peakDuring = async (work: Promise<unknown>): Promise<number> => {
    let isDone = false;
    const sample = async (): Promise<number> => {
      let peakBytes = 0;
      while (!isDone) peakBytes = Math.max(peakBytes, await measure());
      return Math.max(peakBytes, await measure());
    };
    const [peakBytes] = await Promise.all([sample(), work.finally(() => (isDone = true))]);
    return peakBytes;
  };
  const download = async ({ id, bytes }: GlanceImage): Promise<void> => {
    const response = await fetch(`${host.url}/v2/images/${id}/file`, { headers: { 'x-auth-token': 'a' } });
    expect(Buffer.from(await response.arrayBuffer()).equals(bytes)).toBe(true);
  };
  const cachedMib = async (): Promise<number> => (await host.client.call(showStatus)).cache.cachedBytes / MIB;
  return { glance, cluster, seeder, host, peakDuring, download, cachedMib };
}

test('streams an image that exceeds the cache from the cluster, or else from Glance, and evicts nothing', async () => {
  const [small, large] = [newImage(8), newImage(50)];
  const { glance, cluster, seeder, host, peakDuring, download, cachedMib } = await startSite([small, large]);
  await download(small);
  expect(await peakDuring(download(large))).toBeLessThan(MAX_BYTES);

  const path = join(cluster.root, 'fetched');
  const fetching = cluster.run('fetch', large.id, path, '--socket', join(host.directory, 'control.sock'));
  expect(await peakDuring(fetching)).toBeLessThan(MAX_BYTES);
  expect((await readFile(path)).equals(large.bytes)).toBe(true);
  expect(glance.readsOf(large)).toBe(1); // by the seeder

  await seeder.kill('SIGTERM');
  expect(await peakDuring(download(large))).toBeLessThan(MAX_BYTES);
  expect(await cachedMib()).toBe(8);
});

test('evicts before it caches an image, and caches only as many concurrent downloads as fit', async () => {
  const [first, ...others] = [newImage(16), newImage(16), newImage(16), newImage(16)] as const;
  const { glance, peakDuring, download, cachedMib } = await startSite([first, ...others]);
  await download(first);
  expect(await peakDuring(Promise.all(others.map(download)))).toBeLessThan(MAX_BYTES);
  expect(others.map(glance.readsOf)).toEqual([1, 1, 1]);
  expect(await cachedMib()).toBe(16);
});

test('streams an image rather than evict a prefetched one', async () => {
  const [prefetched, other] = [newImage(16), newImage(16)];
  const { glance, seeder, host, peakDuring, download } = await startSite([prefetched, other]);
  await seeder
    .member()
    .client.call(startPrefetch, { images: [prefetched.id], nodes: [host.id], zones: [], percent: 100 });
  expect(await peakDuring(download(other))).toBeLessThan(MAX_BYTES);
  await seeder.kill('SIGTERM');
  await download(prefetched);
  expect([prefetched, other].map(glance.readsOf)).toEqual([1, 1]);
});

test('forwards an upload that exceeds the cache without caching it, and makes space for a smaller one', async () => {
  const old = newImage(16);
  const { glance, host, peakDuring, download } = await startSite([old]);
  const upload = async (mebibytes: number): Promise<string> => {
    const id = glance.queueSnapshot();
    const body = randomBytes(mebibytes * MIB);
    expect((await fetch(`${host.url}/v2/images/${id}/file`, { method: 'PUT', body })).status).toBe(204);
    return id;
  };
  expect(await peakDuring(upload(64))).toBeLessThan(MAX_BYTES);
  await download(old);
  expect(await peakDuring(upload(16).then((id) => hasSigned(host, [id])))).toBeLessThan(MAX_BYTES);
});
