// Shelves and unshelves a desktop pool that fits in the hosts' caches only if its private golden image is stored once
// per host. Set QUARRY_POOL_INSTANCES=40 to run the full-size pool.
import { readdir, readFile, rm, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { showStatus } from '@quarry/daemon';
import { basePathOf, until } from '@quarry/rig';
import { startSite, type SiteHost } from '@quarry/rig/openstack';
import { expect, test } from 'vitest';
import { describeWithOpenStack } from '../openstack/describe-with-openstack.ts';
import { createGoldenSteps, createInstance, maxReplicaBytes, type Snapshot } from './support/golden-images.ts';

const MIB = 2 ** 20;
const GOLDEN_MIB = 24;
const CHANGED_MIB = 2;
const HOSTS = ['a', 'b', 'c', 'd'];
const INSTANCES = Number(process.env.QUARRY_POOL_INSTANCES ?? 11);
/** Without deduplication, two replicas of each snapshot would exceed the total size of the caches. */
const CACHE_MIB = Math.floor((0.9 * 2 * INSTANCES * (GOLDEN_MIB + CHANGED_MIB)) / HOSTS.length);
/** An allowance for the cache's index and pack descriptors. */
const METADATA_BYTES = 2 * MIB;

async function listFiles(directories: readonly string[]): Promise<string[]> {
  const entries = await Promise.all(directories.map((path) => readdir(path, { recursive: true, withFileTypes: true })));
  return entries
    .flat()
    .filter((entry) => entry.isFile())
    .map(({ parentPath, name }) => join(parentPath, name));
}

/** Files can disappear at any time, because the daemon is running. */
function ignoreMissing(error: NodeJS.ErrnoException): undefined {
  if (error.code !== 'ENOENT') throw error;
}

async function countAllocatedBytes(directories: readonly string[]): Promise<number> {
  const stats = await Promise.all((await listFiles(directories)).map((path) => stat(path).catch(ignoreMissing)));
  return stats.reduce((sum, file) => sum + 512 * (file?.blocks ?? 0), 0);
}

/** Returns the files that contain `marker`. */
async function searchFiles(directories: readonly string[], marker: Buffer): Promise<string[]> {
  const matches: string[] = [];
  for (const path of await listFiles(directories))
    if ((await readFile(path).catch(ignoreMissing))?.includes(marker)) matches.push(path);
  return matches;
}

describeWithOpenStack(`${INSTANCES} instances of one private image`, () => {
  const options = { timeout: INSTANCES * 60_000 };

  test('share one copy per host, which outlives the image and is deleted with the last snapshot', options, async () => {
    await using site = await startSite({ daemons: 'in-process', hasKeystone: true });
    const { cloud } = site;
    const seeder = await site.startSeeder({ flags: ['--watch', '1h'] });
    const flags = [`--cache-size=${CACHE_MIB}MiB`];
    const hosts = await Promise.all(HOSTS.map((name) => site.startHost(name, { flags })));
    for (const host of hosts) await until(async () => (await host.node().client.call(showStatus)).members >= 2);
    const steps = createGoldenSteps(site, seeder, hosts);
    /** Runs one task per instance. The hosts work concurrently, each on every fourth instance. */
    const forEachInstance = (shift: number, task: (host: SiteHost, index: number) => Promise<unknown>) =>
      Promise.all(
        hosts.map(async (host, first) => {
          for (let index = (first + shift) % hosts.length; index < INSTANCES; index += hosts.length)
            await task(host, index);
        }),
      );
    const golden = await steps.publish({ dataMiB: GOLDEN_MIB });
    for (const host of hosts) await steps.boot(host, golden);
    await expect.poll(() => seeder.hasRawImage(golden.id)).toBe(true);
    const bootStoreBytes = await site.countStoreBytes(golden);

    const snapshots: Snapshot[] = [];
    await forEachInstance(0, async (host, index) => {
      snapshots[index] = await steps.shelve(host, await createInstance(golden, 1 + (index % (GOLDEN_MIB - 1))));
    });
    const expectAllReady = async (): Promise<void> => {
      for (const snapshot of snapshots)
        expect(await steps.awaitReady(snapshot)).toBeLessThanOrEqual(maxReplicaBytes(CHANGED_MIB));
      const readReadiness = async () => (await seeder.member().client.call(showStatus)).readiness;
      await expect
        .poll(readReadiness)
        .toMatchObject({ snapshots: INSTANCES, readySnapshots: INSTANCES, storeBytes: 0 });
    };
    await expectAllReady();

    const replicas = (await Promise.all(snapshots.map(steps.listReplicas))).flat();
    /** Nova's image cache manager deletes the base file while all of its instances are shelved. */
    const deleteBaseFile = ({ instances }: SiteHost) => rm(basePathOf(instances, golden.id), { force: true });
    for (const host of hosts) {
      const { id, client } = host.node();
      const { cache } = await client.call(showStatus);
      const own = replicas.filter((replica) => replica.host === id);
      const replicaBytes = own.reduce((sum, { presentBytes }) => sum + presentBytes, 0);
      expect(Math.abs((await countAllocatedBytes([cache.directory])) - cache.cachedBytes)).toBeLessThan(METADATA_BYTES);
      // The cache can also keep chunks in Nova's instances directory, in a hard link to a base file.
      await deleteBaseFile(host);
      const allocatedBytes = await countAllocatedBytes([cache.directory, host.instances]);
      expect(Math.abs(allocatedBytes - cache.presentBytes)).toBeLessThan(METADATA_BYTES);
      expect(Math.abs(allocatedBytes - GOLDEN_MIB * MIB - replicaBytes)).toBeLessThan(METADATA_BYTES);
    }

    const unshelveAll = async (shift: number): Promise<void> => {
      await forEachInstance(shift, (host, index) => steps.expectPrepared(host, snapshots[index] as Snapshot));
      expect(await site.countStoreBytes(golden, ...snapshots)).toBe(bootStoreBytes);
    };
    await unshelveAll(1);

    await Promise.all(hosts.map(deleteBaseFile));
    await cloud.as(cloud.bob).delete(golden.id);
    await steps.awaitForgotten(golden);
    await expectAllReady();
    await unshelveAll(2);

    const deleteSnapshots = async (some: readonly Snapshot[]): Promise<void> => {
      for (const { id } of some) await cloud.as(cloud.alice).delete(id);
      await steps.awaitForgotten(...some);
    };
    const directories = [
      ...steps.listMembers().map(({ directory }) => directory),
      ...hosts.map(({ instances }) => instances),
    ];
    const [last, ...others] = snapshots as [Snapshot, ...Snapshot[]];
    await deleteSnapshots(others);
    await steps.awaitReady(last);
    expect((await searchFiles(directories, golden.marker)).length).toBeGreaterThanOrEqual(2);
    await deleteSnapshots([last]);
    await expect.poll(() => searchFiles(directories, golden.marker), { interval: 500 }).toEqual([]);
  });
});
