// `quarry mount` with a real seeder, a real node and real FUSE.
import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { constants, existsSync } from 'node:fs';
import { chown, mkdir, open, readdir, readFile, stat, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { createSeededRandom } from '@quarry/runtime';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { describeIf } from '../setup/describe-with.ts';
import { createCluster } from './support/cluster.ts';
import type { Cluster, Member } from './support/cluster.ts';
import { createFuseHost, missingForFuse, quarry } from './support/fuse-host.ts';
import type { FuseHost } from './support/fuse-host.ts';
import { until } from './support/until.ts';

describeIf(missingForFuse, 'quarry mount', () => {
  const random = createSeededRandom(7);
  const disk = Buffer.concat([random.bytes(3 * 2 ** 20), Buffer.alloc(9 * 2 ** 20), random.bytes(2 ** 20 + 512)]);
  /** Has no partition table, and its size is no multiple of a sector. */
  const iso = Buffer.concat([Buffer.alloc(32_768), Buffer.from('\x01CD001'), disk]);
  let cluster: Cluster;
  let host: FuseHost;
  let node: Member;
  let startNode: () => Promise<Member>;
  let path = '';

  const words = (image = 'disk.qcow2'): string[] => ['mount', image, path, '--data', node.directory];
  const keptFiles = (): Promise<string[]> =>
    readdir(join(node.directory, 'mounts')).then((names) => names.filter((name) => /[.](json|raw|mount)$/.test(name)));
  const isMounted = async (): Promise<boolean> => (await stat(host.path(path)).catch(() => {}))?.size === disk.length;

  beforeAll(async () => {
    [cluster, host] = await Promise.all([createCluster(), createFuseHost()]);
    const [raw, images] = [join(cluster.root, 'disk.raw'), join(cluster.root, 'images')];
    await Promise.all([writeFile(raw, disk), mkdir(images)]);
    await writeFile(join(images, 'cd.iso'), iso);
    execFileSync('qemu-img', ['convert', '-c', '-f', 'raw', '-O', 'qcow2', raw, join(images, 'disk.qcow2')]);
    const seeder = await cluster.startSeeder([images]);
    startNode = () => cluster.startNode('node', ['--bootstrap', seeder.address, '--trust', seeder.id]);
    node = await startNode();
    path = join(cluster.root, 'base.raw');
  });
  afterAll(async () => {
    await host.close();
    await cluster.stop();
  });

  test('as a service, a reader gets the raw disk across restarts of the command and of the daemon', async () => {
    const service = await host.startService(...words());
    await using file = await open(host.path(path), constants.O_RDONLY | constants.O_DIRECT);
    await node.kill();
    const reading = file.readFile();
    await service.restart('SIGKILL');
    await service.restart('SIGTERM');
    node = await startNode();
    expect((await reading).equals(disk)).toBe(true);

    await service.stop();
    // This is what a reboot leaves.
    await expect(open(path)).rejects.toMatchObject({ code: 'ENXIO' });
  });

  test('replaces the mount of a killed command, refuses a second one, and leaves nothing after Ctrl-C', async () => {
    const command = host.spawn(...quarry, ...words());
    await until(async () => command.exitCode !== null || (await isMounted()));
    expect(await isMounted()).toBe(true);
    expect(await host.run(...quarry, ...words())).toMatchObject({ code: 6 });
    expect(await host.run('qemu-img', 'compare', path, join(cluster.root, 'images/disk.qcow2'))).toMatchObject({
      code: 0,
    });
    command.kill('SIGINT');
    expect(await once(command, 'exit')).toEqual([0, null]);
    expect(existsSync(host.path(path))).toBe(false);
    await until(async () => (await keptFiles()).length === 0);
  });

  test('shows an ISO, which has no guest view', async () => {
    const other = join(cluster.root, 'cd.iso');
    const service = await host.startService('mount', 'cd.iso', other, '--data', node.directory);
    expect((await readFile(host.path(other))).equals(iso)).toBe(true);
    await service.stop();
  });

  test('reads only what the user of the daemon may read', async () => {
    await chown(join(node.directory, 'control.sock'), 65_534, 65_534);
    await host.startService(...words());
    await expect(readFile(host.path(path))).rejects.toMatchObject({ code: 'EIO' });
  });

  test('changes nothing if the path has data, or the image is unknown', async () => {
    path = join(cluster.root, 'precious.raw');
    await writeFile(path, 'precious');
    expect((await host.run(...quarry, ...words())).output).toContain('exists and is no empty file');
    expect(await readFile(path, 'utf8')).toBe('precious');
    path = join(cluster.root, 'other.raw');
    expect(await host.run(...quarry, ...words('unknown'))).toMatchObject({ code: 3 });
    expect(existsSync(path)).toBe(false);
  });
});
