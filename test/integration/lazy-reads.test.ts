// Lazy files with real daemons, read through their socket. The data of the seeder crosses a slow link.
import { readFile, stat, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { createSeededRandom, systemClock } from '@quarry/runtime';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { drain, purgeImages, showStatus } from '../../packages/daemon/src/control/control-api.ts';
import { openMounted } from '../../packages/daemon/src/features/mount/api.ts';
import { lazyRawPath, type MountedFile } from '../../packages/files/src/protocol/lazy-protocol.ts';
import { readLazy } from '../../packages/files/test/lazy/read-lazy.ts';
import { findFreePort } from '../../packages/storm/src/toolkit/free-port.ts';
import { createShapedLink } from '../../packages/storm/src/toolkit/shaped-link.ts';
import type { ShapedLink } from '../../packages/storm/src/toolkit/shaped-link.ts';
import { createCluster, runQuarry } from './support/cluster.ts';
import type { Cluster, Member } from './support/cluster.ts';
import { until } from './support/until.ts';

const random = createSeededRandom(49);
const disk = Buffer.from(random.bytes(64 * 2 ** 20)).fill(0, 2 ** 20, 2 ** 21);
disk.writeUInt16BE(0x55aa, 510);
/** The whole file would need four minutes, and twice that at the pace of the background. */
const LINK_BYTES_PER_SECOND = 2 ** 18;
const tcp = (port: number | undefined): string => `/ip4/127.0.0.1/tcp/${port}`;

let cluster: Cluster;
let link: ShapedLink;
let seeder: Member;
let seederFlags: string[];
beforeAll(async () => {
  cluster = await createCluster();
  await writeFile(join(cluster.root, 'disk'), disk);
  const [port, dataPort] = [await findFreePort(), await findFreePort()];
  link = await createShapedLink(
    { clock: systemClock },
    { rateBytesPerSecond: LINK_BYTES_PER_SECOND, targets: [dataPort] },
  );
  seederFlags = ['--listen', tcp(port), '--bulk-listen', tcp(dataPort)];
  seeder = await startSeeder('--bulk-announce', tcp(link.ports[0]));
});
afterAll(async () => {
  await link?.close();
  await cluster.stop();
});

const startSeeder = (...flags: string[]) =>
  cluster.startSeeder([join(cluster.root, 'disk')], [...seederFlags, ...flags]);
const startNode = () => cluster.startNode('node', ['--bootstrap', seeder.address]);
const quarry = (node: Member, ...words: string[]) => runQuarry([...words, '--socket', node.process.socket]);

async function expectRead({ socket, name }: MountedFile, offset: number, length: number): Promise<void> {
  const bytes = await readLazy(socket, { name, offset, length });
  expect(bytes.equals(disk.subarray(offset, offset + length))).toBe(true);
}

test('reads overtake the download, and the file becomes complete after kills, a purge and a lost seeder', async () => {
  let node = await startNode();
  const request = { image: 'disk', path: '/somewhere', timeoutMs: 1000 };
  let opened: MountedFile | undefined;
  // The seeder makes the view after it has seeded the image.
  await until(async () => !!(opened = await node.client.call(openMounted, request)));
  const file = opened as MountedFile;
  expect((await stat(file.socket)).mode & 0o77, 'only the user of the daemon may read').toBe(0);
  const anywhere = (): number => Math.floor(random.next() * (disk.length - 70_000));

  for (const trouble of ['none', 'kill', 'purge', 'kill']) {
    if (trouble === 'purge') await node.client.call(purgeImages, { what: 'all', isClusterWide: false });
    if (trouble === 'kill') node = await node.kill().then(startNode);
    await Promise.all([expectRead(file, anywhere(), 512), expectRead(file, anywhere(), 70_000)]);
  }
  const { lazyFiles } = await node.client.call(showStatus);
  expect(lazyFiles).toMatchObject([{ image: 'disk', totalBytes: disk.length - 2 ** 20 }]);
  expect((await quarry(node, 'status')).out).toMatch(/^Lazy +disk /m);

  await until(async () => (await node.client.call(showStatus)).tracker?.peer === seeder.id);
  expect(await node.client.call(drain, {})).toMatchObject({ isSafe: false, lazyFiles: [{ image: 'disk' }] });

  await seeder.kill();
  await expectRead(file, 2 ** 20, 2 ** 20); // zeros
  const waiting = expectRead(file, disk.length - 4096, 4096);
  seeder = await startSeeder();
  await waiting;
  await until(async () => (await node.client.call(showStatus)).lazyFiles?.length === 0);
  expect((await readFile(lazyRawPath(file.directory, file.name))).equals(disk)).toBe(true);
  await until(async () => (await node.client.call(showStatus)).store.pinnedPacks === 0);
});
