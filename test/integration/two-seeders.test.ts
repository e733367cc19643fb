// Tests that downloads and lazy files continue when a seeder dies or loses its cache, even if an image has two
// manifests.
import { execFile } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { isGlanceId } from '@quarry/content';
import { changeLimits, listImages, purgeImages } from '@quarry/daemon';
import {
  createCluster,
  findFreePort,
  findMissingForFuse,
  startLazyHost,
  until,
  wipeData,
  type Cluster,
  type Member,
} from '@quarry/rig';
import { expect, onTestFinished, test } from 'vitest';
import { fetchImage } from '../../packages/daemon/src/features/fetch/fetch-image.ts';
import { readLazy } from '../../packages/files/test/lazy/read-lazy.ts';
import { describeIf, describeWith } from '../setup/describe-with.ts';
import { statusOf } from './support/daemon-steps.ts';
import { BOOT_SECTOR, openLazyBase, type LazyBase } from './support/lazy-bases.ts';
import { imageOfBytes, startSmallGlance, type GlanceImage } from './support/small-glance.ts';

const MIB = 2 ** 20;
const DISK_BYTES = 8 * MIB;
/**
 * A node fetches this many bytes of a lazy file before giving Nova the symlink. The test disks start with zeros, which
 * need no transfer and so are not delayed by the rate limit.
 */
const HEAD_BYTES = MIB / 2;
/** At this rate, a node cannot finish its images within the test timeout unless the test lifts the limit. */
const SLOW = ['--download-rate', '32KiB/s'];
const liftLimit = ({ client }: Member) => client.call(changeLimits, { downloadBytesPerSecond: null });

/** Only four bits of each byte are random, so that qemu-img can compress the clusters. */
const compressible = (bytes: number): Uint8Array => randomBytes(bytes).map((byte) => byte & 0x0f);
const commonHalf = compressible(DISK_BYTES / 2);

/**
 * All disks share their first half, so a seeder that has already read an earlier disk builds different packs for a new
 * one.
 */
function newDisk(): Buffer {
  const disk = Buffer.concat([commonHalf, compressible(DISK_BYTES / 2)]);
  disk.fill(0, 0, HEAD_BYTES).set(BOOT_SECTOR);
  return disk;
}

async function startCluster(): Promise<Cluster> {
  const cluster = await createCluster();
  onTestFinished(() => cluster.stop());
  return cluster;
}

/** Two seeders that bootstrap from each other. Each resolves once it has signed its images and their raw images. */
async function prepareSeeders(cluster: Cluster, flags: readonly string[] = []) {
  const addresses = await Array.fromAsync({ length: 2 }, async () => `/ip4/127.0.0.1/tcp/${await findFreePort()}`);
  const [one = '', other = ''] = addresses;
  const starter = (name: string, listen: string, bootstrap: string) => async (what: readonly string[]) => {
    const network = ['--listen', listen, '--bulk-listen', '/ip4/127.0.0.1/tcp/0', '--bootstrap', bootstrap];
    const seeder = await cluster.startSeeder(what, [...network, '--drain', '0s', ...flags], { name });
    await until(async () => {
      const images = await seeder.client.call(listImages, {});
      const ready = images.filter(({ image, rawImageBytes = 0 }) => rawImageBytes > 0 || !isGlanceId(image));
      return ready.length >= what.length;
    });
    return seeder;
  };
  const joining = addresses.flatMap((address) => ['--bootstrap', address]);
  return { startFirst: starter('first', one, other), startSecond: starter('second', other, one), joining };
}

async function writeImage({ root }: Cluster, name: string, bytes: Buffer): Promise<string> {
  await writeFile(join(root, name), bytes);
  return join(root, name);
}

async function expectLastBytes({ socket, name }: LazyBase, disk: Buffer): Promise<void> {
  const offset = disk.length - 512;
  expect((await readLazy(socket, { name, offset, length: 512 })).equals(disk.subarray(offset))).toBe(true);
}

/** Starts a Glance with one earlier image, plus a public and a private image in each format. */
async function startCloud() {
  const cluster = await startCluster();
  const make = async (visibility: GlanceImage['visibility'], format: 'raw' | 'qcow2') => {
    const disk = newDisk();
    const raw = await writeImage(cluster, 'disk', disk);
    const path = `${raw}.${format}`;
    const compress = format === 'qcow2' ? ['-c'] : [];
    await promisify(execFile)('qemu-img', ['convert', ...compress, '-f', 'raw', '-O', format, raw, path]);
    const fields = { name: `${visibility} ${format}`, disk_format: format };
    return { ...imageOfBytes(await readFile(path), visibility), disk, fields };
  };
  const earlier = await make('public', 'raw');
  const images = [];
  for (const visibility of ['public', 'private'] as const)
    for (const format of ['raw', 'qcow2'] as const) images.push(await make(visibility, format));
  const glance = await startSmallGlance([earlier, ...images]);
  onTestFinished(glance.stop);
  const origin = ['--origin', 'glance', '--origin-url', glance.url];
  const pair = await prepareSeeders(cluster, origin);
  const startHost = () =>
    startLazyHost(cluster, 'node', { glanceUrl: glance.url, flags: [...pair.joining, ...origin, ...SLOW] });
  return { ...pair, images, ids: images.map(({ id }) => id), earlier: earlier.id, startHost };
}

type Cloud = Awaited<ReturnType<typeof startCloud>>;
/**
 * Starts the seeders for one failure case. The test calls `fail` while a node is reading. `fail` injects the failure
 * and resolves to the seeder that is running afterward.
 */
type FailureCase = (cloud: Cloud) => Promise<{ readonly fail: () => Promise<Member> }>;

const failureCases: Record<string, FailureCase> = {
  async 'a seeder dies after the other seeder adopted its manifests'({ startFirst, startSecond, ids, earlier }) {
    const dying = await startFirst([earlier, ...ids]);
    const survivor = await startSecond(ids);
    return { fail: () => dying.kill().then(() => survivor) };
  },
  async 'a seeder dies and the other seeder chunked the images independently'({
    startFirst,
    startSecond,
    ids,
    earlier,
  }) {
    await (await startSecond(ids)).kill('SIGTERM');
    const dying = await startFirst([earlier, ...ids]);
    const fail = async (): Promise<Member> => {
      const survivor = await startSecond(ids);
      await dying.kill();
      return survivor;
    };
    return { fail };
  },
  async 'the only seeder loses its cache and reads the images again'({ startFirst, ids, earlier }) {
    const dying = await startFirst([earlier, ...ids]);
    const fail = async (): Promise<Member> => {
      await dying.kill();
      await wipeData(dying.directory);
      return await startFirst(ids);
    };
    return { fail };
  },
};

describeWith(['qemu-utils', 'Landlock'], 'two seeders', () => {
  describeIf(findMissingForFuse(), 'lazy files', () => {
    test.for(Object.entries(failureCases))('remain readable, even after a purge, when %s', async ([, setUpCase]) => {
      const cloud = await startCloud();
      const { fail } = await setUpCase(cloud);
      const host = await cloud.startHost();
      const node = host.node();
      const opened = [];
      for (const { id, disk } of cloud.images) opened.push({ file: await openLazyBase(host, id), disk });

      const seeder = await fail();
      const reading = Promise.all(opened.map(({ file, disk }) => expectLastBytes(file, disk)));
      // Wait until the seeder has pinned the same packs that the node needs for its lazy files.
      const pinnedOn = async (member: Member): Promise<number> => (await statusOf(member)).cache.pinnedPacks;
      await until(async () => (await pinnedOn(seeder)) === (await pinnedOn(node)));
      expect((await statusOf(node)).lazyFiles).toHaveLength(opened.length);
      await seeder.client.call(purgeImages, { what: 'all', isClusterWide: true });

      await Promise.all([liftLimit(node), reading]);
      for (const { file, disk } of opened) expect((await file.readComplete()).equals(disk)).toBe(true);
      await until(async () => (await pinnedOn(seeder)) === 0);
    });
  });

  test('continues a download from the other seeder, which has a different manifest for the image', async () => {
    const cluster = await startCluster();
    const { startFirst, startSecond, joining } = await prepareSeeders(cluster);
    const disk = newDisk();
    const paths = [await writeImage(cluster, 'fetched', disk)];
    await (await startSecond(paths)).kill('SIGTERM');
    const dying = await startFirst([await writeImage(cluster, 'earlier', newDisk()), ...paths]);
    const node = await cluster.startNode('node', [...joining, ...SLOW]);
    const destination = join(cluster.root, 'destination');
    const steps = new Set<string>();
    const onProgress = ({ step }: { readonly step: string }): void => void steps.add(step);
    const fetching = fetchImage(node.client, { image: 'fetched', destination }, { onProgress });
    await until(() => steps.has('fetching'));

    await startSecond(paths);
    await dying.kill();
    await liftLimit(node);
    await fetching;
    expect(disk.equals(await readFile(destination))).toBe(true);
  });
});
