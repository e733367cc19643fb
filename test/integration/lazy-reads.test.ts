// Tests lazy files with real daemons, reading through the daemon's socket. The seeder's data crosses a slow link.
import { stat } from 'node:fs/promises';
import {
  createCluster,
  createShapedLink,
  findFreePort,
  findMissingForFuse,
  runQuarry,
  startGatewayNode,
  until,
  type Cluster,
  type Member,
  type ShapedLink,
} from '@quarry/rig';
import { createSeededRandom, systemClock } from '@quarry/runtime';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { drain, purgeImages, showStatus } from '../../packages/daemon/src/control/control-api.ts';
import { readLazy } from '../../packages/files/test/lazy/read-lazy.ts';
import { describeIf } from '../setup/describe-with.ts';
import { rawImageOf, startLazyHost, type LazyBase } from './support/lazy-host.ts';
import { startSmallGlance } from './support/small-glance.ts';

const random = createSeededRandom(49);
const disk = Buffer.from(random.bytes(64 * 2 ** 20)).fill(0, 2 ** 20, 2 ** 21);
const image = rawImageOf(disk);
/** At this rate, the entire file would take four minutes, or twice that at the background download rate. */
const LINK_BYTES_PER_SECOND = 2 ** 18;
const tcp = (port: number | undefined): string => `/ip4/127.0.0.1/tcp/${port}`;

let cluster: Cluster;
let glance: Awaited<ReturnType<typeof startSmallGlance>>;
let link: ShapedLink;
let seeder: Member;
let seederFlags: string[];
beforeAll(async () => {
  cluster = await createCluster();
  glance = await startSmallGlance([image]);
  const [port, dataPort] = [await findFreePort(), await findFreePort()];
  link = await createShapedLink(
    { clock: systemClock },
    { rateBytesPerSecond: LINK_BYTES_PER_SECOND, targets: [dataPort] },
  );
  seederFlags = [
    '--listen',
    tcp(port),
    '--bulk-listen',
    tcp(dataPort),
    '--origin',
    'glance',
    '--origin-url',
    glance.url,
  ];
  seeder = await startSeeder('--bulk-announce', tcp(link.ports[0]));
});
afterAll(async () => {
  await link?.close();
  await cluster.stop();
  glance.stop();
});

const startSeeder = (...flags: string[]) => cluster.startSeeder([image.id], [...seederFlags, ...flags]);
const quarry = (node: Member, ...args: string[]) => runQuarry([...args, '--socket', node.process.socket]);

async function expectRead({ socket, name }: LazyBase, offset: number, length: number): Promise<void> {
  const bytes = await readLazy(socket, { name, offset, length });
  expect(bytes.equals(disk.subarray(offset, offset + length))).toBe(true);
}

describeIf(findMissingForFuse(), 'lazy file', () => {
  test('serves reads ahead of the download, which finishes despite node kills, a purge and a seeder outage', async () => {
    await using host = await startLazyHost(cluster, 'node');
    const startNode = () =>
      startGatewayNode(cluster, 'node', glance.url, ['--bootstrap', seeder.address, ...host.flags]);
    let node = await startNode();
    const file = await host.open(node, image.id);
    expect((await stat(file.socket)).mode & 0o77, "only the daemon's user may access the socket").toBe(0);
    const anywhere = (): number => Math.floor(random.next() * (disk.length - 70_000));

    for (const disruption of ['none', 'kill', 'purge', 'kill']) {
      if (disruption === 'purge') await node.client.call(purgeImages, { what: 'all', isClusterWide: false });
      if (disruption === 'kill') node = await node.kill().then(startNode);
      await Promise.all([expectRead(file, anywhere(), 512), expectRead(file, anywhere(), 70_000)]);
    }
    const { lazyFiles } = await node.client.call(showStatus);
    expect(lazyFiles).toMatchObject([{ image: image.id, totalBytes: disk.length - 2 ** 20 }]);
    expect((await quarry(node, 'status')).out).toMatch(new RegExp(`^Lazy +(disk|${image.id}) `, 'm'));

    await until(async () => (await node.client.call(showStatus)).tracker?.peer === seeder.id);
    expect(await node.client.call(drain, {})).toMatchObject({ isWaiting: true, lazyFiles: [{ image: image.id }] });

    await seeder.kill();
    await expectRead(file, 2 ** 20, 2 ** 20); // zeros
    const waiting = expectRead(file, disk.length - 4096, 4096);
    seeder = await startSeeder();
    await waiting;
    await until(async () => (await node.client.call(showStatus)).lazyFiles?.length === 0);
    expect((await file.readComplete()).equals(disk)).toBe(true);
    await until(async () => (await node.client.call(showStatus)).cache.pinnedPacks === 0);
  });
});
