// A download, a mount and a lazy file go on when a seeder dies or loses its store, also if an image has two manifests.
import { execFile } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { expect, onTestFinished, test } from 'vitest';
import { fetchImage } from '../../packages/daemon/src/commands/fetch-image.ts';
import { changeLimits, purgeImages } from '../../packages/daemon/src/control/control-api.ts';
import { openMounted } from '../../packages/daemon/src/features/mount/api.ts';
import { lazyRawPath, type MountedFile } from '../../packages/files/src/protocol/lazy-protocol.ts';
import { readLazy } from '../../packages/files/test/lazy/read-lazy.ts';
import { query } from '../../packages/gateway/test/support/start-gateway.ts';
import { findFreePort } from '../../packages/storm/src/toolkit/free-port.ts';
import { describeWith } from '../setup/describe-with.ts';
import { statusOf } from './support/attacked-cluster.ts';
import { createCluster, type Cluster, type Member } from './support/cluster.ts';
import { startGatewayNode } from './support/gateway-node.ts';
import { createSeederPair } from './support/seeder-pair.ts';
import { imageOfBytes, startSmallGlance, type GlanceImage } from './support/small-glance.ts';
import { until } from './support/until.ts';

const MIB = 2 ** 20;
const DISK_BYTES = 8 * MIB;
/** A node needs more time for its images than a test may take, until the test lifts the limit. */
const SLOW = ['--download-rate', '32KiB/s'];
const liftLimit = ({ client }: Member) => client.call(changeLimits, { downloadBytesPerSecond: null });

/** Half of each byte is random, so that qemu-img compresses the clusters. */
const compressible = (bytes: number): Uint8Array => randomBytes(bytes).map((byte) => byte & 0x0f);
/** Has one partition. Nova refuses a disk with an odd table, so the seeder would make no guest view of it. */
const BOOT_SECTOR = Buffer.alloc(512);
BOOT_SECTOR.write('8020210083feffff0008000000080000', 446, 'hex');
BOOT_SECTOR.writeUInt16BE(0x55aa, 510);
const commonHalf = compressible(DISK_BYTES / 2);

/** A seeder that has read an earlier disk with the same first half makes other packs for this one. */
function newDisk(firstHalf = commonHalf): Buffer {
  const disk = Buffer.concat([firstHalf, compressible(DISK_BYTES / 2)]);
  disk.set(BOOT_SECTOR);
  return disk;
}

async function startCluster(): Promise<Cluster> {
  const cluster = await createCluster();
  onTestFinished(() => cluster.stop());
  return cluster;
}

async function writeImage({ root }: Cluster, name: string, bytes: Buffer): Promise<string> {
  await writeFile(join(root, name), bytes);
  return join(root, name);
}

async function startPublicNode(cluster: Cluster, name: string, flags: readonly string[]) {
  const address = `127.0.0.1:${await findFreePort()}`;
  const node = await cluster.startNode(name, ['--public-images', '--gateway', address, ...flags]);
  return { ...node, url: `http://${address}` };
}

async function mount({ client }: Member, image: string): Promise<MountedFile> {
  let file: MountedFile | undefined;
  // The node may not be connected yet.
  await until(async () => {
    file = await client.call(openMounted, { image, path: `/${image}`, timeoutMs: 1000 });
    return file.isKept;
  });
  return file as MountedFile;
}

async function expectLastBytes({ socket, name }: MountedFile, disk: Buffer): Promise<void> {
  const offset = disk.length - 512;
  expect((await readLazy(socket, { name, offset, length: 512 })).equals(disk.subarray(offset))).toBe(true);
}

async function expectComplete(node: Member, { directory, name }: MountedFile, disk: Buffer): Promise<void> {
  await until(async () => (await statusOf(node)).lazyFiles?.length === 0);
  expect((await readFile(lazyRawPath(directory, name))).equals(disk)).toBe(true);
}

/** Glance has an earlier image, and a public and a private image in each format. */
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
  const pair = await createSeederPair(cluster, origin);
  const startNode = (name: string, flags: readonly string[] = []) =>
    startGatewayNode(cluster, name, glance.url, [...pair.joining, ...origin, ...flags]);
  return { ...pair, images, ids: images.map(({ id }) => id), earlier: earlier.id, startNode };
}

type Cloud = Awaited<ReturnType<typeof startCloud>>;
/** Starts the seeders. `fail` is called while a node reads, and resolves to the seeder that runs afterwards. */
type Trouble = (cloud: Cloud) => Promise<{ readonly fail: () => Promise<Member> }>;

const troubles: Record<string, Trouble> = {
  async 'the seeder dies whose manifests the other one has adopted'({ first, second, ids, earlier }) {
    const dying = await first.start([earlier, ...ids]);
    const spare = await second.start(ids);
    return { fail: () => dying.kill().then(() => spare) };
  },
  async 'the seeder dies, and the other one has cut the images while they were apart'({ first, second, ids, earlier }) {
    await (await second.start(ids)).kill('SIGTERM');
    const dying = await first.start([earlier, ...ids]);
    const fail = async (): Promise<Member> => {
      const spare = await second.start(ids);
      await dying.kill();
      return spare;
    };
    return { fail };
  },
  async 'the only seeder loses its store, and reads the images again'({ first, ids, earlier }) {
    const dying = await first.start([earlier, ...ids]);
    const fail = async (): Promise<Member> => {
      await dying.kill();
      await first.loseStore();
      return await first.start(ids);
    };
    return { fail };
  },
};

describeWith(['qemu-utils', 'Landlock'], 'two seeders', () => {
  test.for(Object.entries(troubles))('lazy files go on, and outlast a deletion, when %s', async ([, trouble]) => {
    const cloud = await startCloud();
    const { fail } = await trouble(cloud);
    const node = await cloud.startNode('node', SLOW);
    const opened = [];
    for (const { id, disk } of cloud.images) opened.push({ file: await mount(node, id), disk });

    const seeder = await fail();
    const reading = Promise.all(opened.map(({ file, disk }) => expectLastBytes(file, disk)));
    // The references of the node pin the same packs on the seeder.
    const pinnedOn = async (host: Member): Promise<number> => (await statusOf(host)).store.pinnedPacks;
    await until(async () => (await pinnedOn(seeder)) === (await pinnedOn(node)));
    expect((await statusOf(node)).lazyFiles).toHaveLength(opened.length);
    await seeder.client.call(purgeImages, { what: 'all', isClusterWide: true });

    await Promise.all([liftLimit(node), reading]);
    for (const { file, disk } of opened) await expectComplete(node, file, disk);
    await until(async () => (await pinnedOn(seeder)) === 0);
  });

  test('downloads, a public URL and a mount of files go on with the seeder that has other manifests', async () => {
    const cluster = await startCluster();
    const { first, second, joining } = await createSeederPair(cluster);
    const otherHalf = compressible(DISK_BYTES / 2);
    const disks = { mounted: newDisk(), fetched: newDisk(), resumed: newDisk(), ranged: newDisk(otherHalf) };
    const paths = await Promise.all(Object.entries(disks).map(([name, disk]) => writeImage(cluster, name, disk)));
    await (await second.start(paths)).kill('SIGTERM');
    const earlier = [commonHalf, otherHalf].map((half, at) => writeImage(cluster, `earlier-${at}`, newDisk(half)));
    const dying = await first.start([...(await Promise.all(earlier)), ...paths]);
    const node = await startPublicNode(cluster, 'node', [...joining, ...SLOW, '--gateway-stall', '60s']);

    await until(async () => (await query(node.url, '/images/resumed', { method: 'HEAD' })).status === 200);
    const head = await query(node.url, '/images/resumed', { headers: { range: 'bytes=0-65535' } });
    // For this range the node learns only one of the two packs.
    const offset = DISK_BYTES / 2;
    const { packs } = (await statusOf(node)).store;
    const ranged = query(node.url, '/images/ranged', { headers: { range: `bytes=${offset}-` } });
    await until(async () => (await statusOf(node)).store.packs > packs);
    const file = await mount(node, 'mounted');
    const destination = join(cluster.root, 'destination');
    const steps = new Set<string>();
    const onProgress = ({ step }: { readonly step: string }): void => void steps.add(step);
    const fetching = fetchImage(node.client, { image: 'fetched', destination }, { onProgress });
    await until(() => steps.has('fetching'));

    await second.start(paths);
    await dying.kill();
    await liftLimit(node);
    const [{ body }] = await Promise.all([ranged, fetching, expectLastBytes(file, disks.mounted)]);
    expect(disks.ranged.subarray(offset).equals(body)).toBe(true);
    expect(disks.fetched.equals(await readFile(destination))).toBe(true);
    await expectComplete(node, file, disks.mounted);
    // curl and qemu-img resume without a validator.
    const rest = await query(node.url, '/images/resumed', { headers: { range: 'bytes=65536-' } });
    expect([rest.status, rest.headers.etag]).toEqual([206, head.headers.etag]);
    expect(disks.resumed.equals(Buffer.concat([head.body, rest.body]))).toBe(true);
  });

  test('a signed public image reaches the URL of another host while no seeder runs', async () => {
    const cluster = await startCluster();
    const { first, joining } = await createSeederPair(cluster);
    const disk = newDisk();
    const seeder = await first.start([await writeImage(cluster, 'disk', disk)]);
    const [holder, other] = await Promise.all([
      cluster.startNode('holder', joining),
      startPublicNode(cluster, 'other', joining),
    ]);
    await until(async () => (await statusOf(holder)).members === 3);
    await fetchImage(holder.client, { image: 'disk', destination: join(cluster.root, 'destination') });
    await until(async () => (await query(other.url, '/images/disk', { method: 'HEAD' })).status === 200);
    await seeder.kill();
    await until(async () => disk.equals((await query(other.url, '/images/disk')).body));
  });
});
