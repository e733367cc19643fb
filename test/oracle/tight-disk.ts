// Checks that any operation that fits on the disk with stock Nova also fits with Quarry. The cache and the instances
// share a disk that guests have nearly filled.
import { randomBytes } from 'node:crypto';
import { copyFile, mkdtemp, readFile, rm, statfs, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { createCluster, runToEnd, type Cluster } from '@quarry/rig';
import { expect } from 'vitest';
import { evictPacks, showStatus } from '@quarry/daemon';
import { createPrng } from '../corpus/prng.ts';
import { MIB, type Step } from './model.ts';
import { runStep, type Tally } from './run-step.ts';
import type { World } from './world.ts';

/** Size of the unused image that fills the cache. */
const UNUSED_MIB = 80;
const DISK_MIB = 256;
/** The guarantee holds if free space plus evictable cache exceeds what stock Nova needs by this margin. */
const SLACK_MIB = 64;

export interface TightDisk {
  /** A test cluster whose root is on the small disk, and which shares the main cluster's key. */
  readonly cluster: Cluster;
  stop(): Promise<void>;
}

/** Mounts a small disk under the cluster's root, both in this mount namespace and, using `prefix`, in Nova's. */
export async function mountTightDisk({ root, keyFile }: Cluster, prefix: readonly string[]): Promise<TightDisk> {
  const directory = await mkdtemp(join(root, 'tight-'));
  await runToEnd(['mke2fs', '-q', '-t', 'ext4', '-m', '0', `${directory}.img`, '1G']);
  // The reserve of this disk is only 100 MiB. Without `sync`, Nova can fill it in 50 ms, before an eviction completes.
  await runToEnd(['mount', '-o', 'loop,sync', `${directory}.img`, directory]);
  const { stdout: device } = await runToEnd(['findmnt', '-no', 'SOURCE', directory]);
  await runToEnd([...prefix, 'mount', device.trim(), directory]);
  const cluster = await createCluster({ directory });
  await copyFile(keyFile, cluster.keyFile);
  return {
    cluster,
    async stop() {
      await cluster.stop();
      for (const before of [prefix, []]) await runToEnd([...before, 'umount', '--lazy', directory]);
    },
  };
}

/**
 * Runs a boot, a shelve, an unshelve and two concurrent downloads on host 0, each with only slightly more free space
 * than stock Nova needs. The seed determines the sizes.
 */
export async function runOnTightDisk(world: World, { cluster }: TightDisk, seed: number, tally: Tally): Promise<void> {
  const { cloud, hosts, seeder } = world.site;
  const [host] = hosts;
  const guests = join(cluster.root, 'guests');
  const unused = { name: 'unused', diskFormat: 'raw', bytes: randomBytes(UNUSED_MIB * MIB) } as const;
  const { id } = await cloud.as(cloud.nova).createImage({ ...unused, more: { visibility: 'public' } });
  await seeder?.seed(id, { getsRawImage: false });
  const download = () =>
    fetch(`${host.endpoint()}/v2/images/${id}/file`, { headers: { 'x-auth-token': cloud.nova.token } });

  const withSpace = async (neededMib: number, action: () => Promise<void>): Promise<void> => {
    await runToEnd(['sync', '--file-system', cluster.root]);
    const { cachedBytes } = (await host.daemon().client.call(showStatus)).cache;
    const { bavail, bsize } = await statfs(cluster.root);
    const takenBytes = bavail * bsize + cachedBytes - (neededMib + SLACK_MIB) * MIB;
    await runToEnd(['fallocate', '--length', `${Math.min(takenBytes, bavail * bsize - MIB)}`, guests]);
    await action();
    await rm(guests);
  };
  const runWithSpace = async (neededMib: number, step: Step): Promise<void> => {
    await (await download()).arrayBuffer();
    await withSpace(neededMib, () => runStep(world, step, tally));
  };
  const prng = createPrng(seed);
  const imageMib = 16 + prng.below(96);
  const changedMib = 1 + prng.below(96);
  const content = { sizeMib: DISK_MIB, extents: [{ offset: MIB, bytes: imageMib * MIB, pattern: 7 }] };
  const extent = { offset: (DISK_MIB / 2) * MIB, bytes: changedMib * MIB, pattern: 8 };
  const snapshotMib = imageMib + changedMib;

  const claims = { name: 'large' };
  await runStep(world, { do: 'upload', owner: 'operator', host: 1, format: 'qcow2', content, claims }, tally);
  await runStep(world, { do: 'seed', image: 0 }, tally);
  // Nova needs twice the image size, because it keeps the downloaded file while converting it.
  await runWithSpace(2 * imageMib, { do: 'create', owner: 'alice', image: 0, flavorMib: DISK_MIB, host: 0 });
  await runStep(world, { do: 'write', instance: 0, extent }, tally);
  await runWithSpace(snapshotMib, { do: 'shelve', instance: 0 });
  await runStep(world, { do: 'seed', image: 1 }, tally);
  await runWithSpace(2 * snapshotMib, { do: 'unshelve', instance: 0, host: 0, retryHost: 0 });

  // There is space for the first download and its cached chunks, but the chunks must be released for the second.
  await host.daemon().client.call(evictPacks, { maxBytes: 0 });
  await withSpace(2 * UNUSED_MIB, async () => {
    const responses = [await download(), await download()];
    for (const [index, { body }] of [...responses.entries()].reverse()) {
      const path = join(cluster.root, `download-${index}`);
      await writeFile(path, body ?? '');
      expect(unused.bytes.equals(await readFile(path))).toBe(true);
    }
  });
  await cloud.as(cloud.nova).delete(id);
}
