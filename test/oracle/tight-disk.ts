// Whatever fits on the disk with Nova alone, fits with Quarry. Cache and instances share a disk that guests have filled.
import { randomBytes } from 'node:crypto';
import { copyFile, mkdtemp, rm, statfs } from 'node:fs/promises';
import { join } from 'node:path';
import { runToEnd } from '@quarry/storm';
import { showStatus } from '../../packages/daemon/src/control/control-api.ts';
import { createCluster, type Cluster } from '../integration/support/cluster.ts';
import { MIB, type Step } from './model.ts';
import { playStep, type Tally } from './play-step.ts';
import type { World } from './world.ts';

const IMAGE_MIB = 80;
const CHANGED_MIB = 48;
/** The promise holds if the free space and the evictable cache exceed Nova's own need by this much. */
const SLACK_MIB = 64;

export interface TightDisk {
  /** Has its root on the disk, and the key of the other cluster. */
  readonly cluster: Cluster;
  stop(): Promise<void>;
}

/** Mounts a small disk below the root of `cluster`, here and with `prefix` in the mount namespace of Nova. */
export async function mountTightDisk({ root, keyFile }: Cluster, prefix: readonly string[]): Promise<TightDisk> {
  const directory = await mkdtemp(join(root, 'tight-'));
  await runToEnd(['mke2fs', '-q', '-t', 'ext4', '-m', '0', `${directory}.img`, '1G']);
  await runToEnd(['mount', '-o', 'loop', `${directory}.img`, directory]);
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

/** A boot, a shelve and an unshelve on host 0, each with little more room than Nova alone needs. */
export async function playOnTightDisk(world: World, { cluster }: TightDisk, tally: Tally): Promise<void> {
  const { cloud, hosts, seeder } = world.site;
  const [host] = hosts;
  const guests = join(cluster.root, 'guests');
  const unused = { name: 'unused', diskFormat: 'raw', bytes: randomBytes(IMAGE_MIB * MIB) } as const;
  const { id } = await cloud.as(cloud.nova).createImage({ ...unused, more: { visibility: 'public' } });
  await seeder?.seed(id, { getsRawImage: false });

  const playWithRoom = async (neededMib: number, step: Step): Promise<void> => {
    const headers = { 'x-auth-token': cloud.nova.token };
    await (await fetch(`${host.endpoint()}/v2/images/${id}/file`, { headers })).arrayBuffer();
    await runToEnd(['sync', '--file-system', cluster.root]);
    const { cachedBytes } = (await host.daemon().client.call(showStatus)).cache;
    const { bavail, bsize } = await statfs(cluster.root);
    const takenBytes = bavail * bsize + cachedBytes - (neededMib + SLACK_MIB) * MIB;
    await runToEnd(['fallocate', '--length', `${Math.min(takenBytes, bavail * bsize - MIB)}`, guests]);
    await playStep(world, step, tally);
    await rm(guests);
  };
  const content = { sizeMib: 160, extents: [{ offset: MIB, bytes: IMAGE_MIB * MIB, pattern: 7 }] };
  const extent = { offset: 100 * MIB, bytes: CHANGED_MIB * MIB, pattern: 8 };
  const snapshotMib = IMAGE_MIB + CHANGED_MIB;

  const claims = { name: 'large' };
  await playStep(world, { do: 'upload', owner: 'operator', host: 1, format: 'qcow2', content, claims }, tally);
  await playStep(world, { do: 'seed', image: 0 }, tally);
  // Nova downloads an image, and converts it beside the download.
  await playWithRoom(2 * IMAGE_MIB, { do: 'create', owner: 'alice', image: 0, flavorMib: 160, host: 0 });
  await playStep(world, { do: 'write', instance: 0, extent }, tally);
  await playWithRoom(snapshotMib, { do: 'shelve', instance: 0 });
  await playStep(world, { do: 'seed', image: 1 }, tally);
  await playWithRoom(2 * snapshotMib, { do: 'unshelve', instance: 0, host: 0, retryHost: 0 });
  await cloud.as(cloud.nova).delete(id);
}
