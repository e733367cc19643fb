// `quarry mount` with a real seeder, a real node and real FUSE.
import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { constants, existsSync } from 'node:fs';
import { chmod, chown, mkdir, open, readdir, readFile, rm, stat, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { createSeededRandom } from '@quarry/runtime';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';
import { freeMounted, openMounted } from '../../packages/daemon/src/features/mount/api.ts';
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
  let seeder: Member;
  let images = '';
  let path = '';

  const words = (image = 'disk.qcow2'): string[] => ['mount', image, path, '--data', node.directory];
  const keptFiles = (): Promise<string[]> =>
    readdir(join(node.directory, 'mounts')).then((names) =>
      names.filter((name) => /[.](json|raw|mount|readers|permissions|state)$/.test(name)),
    );
  const isMounted = async (): Promise<boolean> => (await stat(host.path(path)).catch(() => {}))?.size === disk.length;
  const startNode = () => cluster.startNode('node', ['--bootstrap', seeder.address]);
  const run = (...command: string[]) => host.run(...quarry, ...command, '--data', node.directory);
  /** The descriptor leads another user past the private directory of the test. */
  const canRead = async (uid: number): Promise<boolean> => {
    const script = `setpriv --reuid=${uid} --regid=${uid} --clear-groups head -c 1 /dev/fd/3 3< ${path}`;
    return (await host.run('sh', '-c', script)).code === 0;
  };
  const publish = async (bytes: Buffer): Promise<void> => {
    const raw = join(cluster.root, 'disk.raw');
    await writeFile(raw, bytes);
    execFileSync('qemu-img', ['convert', '-c', '-f', 'raw', '-O', 'qcow2', raw, join(images, 'disk.qcow2')]);
    seeder = await cluster.startSeeder([images]);
    // The seeder can open the disk as soon as it has converted it.
    const probe = { image: 'disk.qcow2', path: '/probe', timeoutMs: 1000 };
    await until(() => seeder.client.call(openMounted, probe).then(Boolean, () => false));
    await seeder.client.call(freeMounted, { path: probe.path });
  };
  /** Mounts until the disk is read. */
  const shows = async (bytes: Buffer, image?: string): Promise<boolean> => {
    const service = await host.startService(...words(image));
    const shown = await readFile(host.path(path));
    await service.stop();
    return shown.equals(bytes);
  };

  beforeAll(async () => {
    [cluster, host] = await Promise.all([createCluster(), createFuseHost()]);
    images = join(cluster.root, 'images');
    await mkdir(images);
    await writeFile(join(images, 'cd.iso'), iso);
    await writeFile(join(images, 'disk.tar.xz'), random.bytes(100_000));
    await publish(disk);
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

  test('replaces the mount of a killed command, refuses a second one, and shows the holes', async () => {
    const command = host.spawn(...quarry, ...words());
    await until(async () => command.exitCode !== null || (await isMounted()));
    expect(await isMounted()).toBe(true);
    expect(await host.run(...quarry, ...words())).toMatchObject({ code: 6 });
    expect(await host.run('qemu-img', 'compare', path, join(cluster.root, 'images/disk.qcow2'))).toMatchObject({
      code: 0,
    });
    const { output } = await host.run('qemu-img', 'map', '-f', 'raw', '--output=json', path);
    expect(JSON.parse(output)).toMatchObject([
      { data: true },
      { data: false, start: 3 * 2 ** 20, length: 9 * 2 ** 20 },
      { data: true },
    ]);
    expect((await stat(host.path(path))).blocks * 512).toBe(disk.length - 9 * 2 ** 20);
    expect(await run('free-mount', path)).toMatchObject({ code: 6 });
    expect((await run('status', '--json')).output).toMatch(/"isMounted": ?true/);
    command.kill('SIGINT');
    expect(await once(command, 'exit')).toEqual([0, null]);
    expect(existsSync(host.path(path))).toBe(false);
  });

  test('the umask, chown and chmod decide who reads, also after the next mount', async () => {
    const umask = process.umask(0o077);
    let service = await host.startService(...words()).finally(() => process.umask(umask));
    expect([await canRead(0), await canRead(107)]).toEqual([true, false]);
    await chown(host.path(path), 107, 108);
    await chmod(host.path(path), 0o440);
    await service.stop();
    service = await host.startService(...words());
    expect([await canRead(107), await canRead(108), await canRead(109)]).toEqual([true, true, false]);
    await service.stop();
  });

  test('commands name a kept mount until it is freed, also without the daemon', async () => {
    for (const command of [['status'], ['drain', '--yes']]) expect((await run(...command)).output).toContain(path);
    await run('undrain');
    await host.run('umount', '-c', path);
    await node.kill();
    expect(await run('dependents')).toMatchObject({ code: 6, output: expect.stringContaining(path) });
    expect(await run('free-mount', path)).toMatchObject({ code: 0 });
    expect(await run('dependents')).toMatchObject({ code: 0 });
    node = await startNode();
    expect([existsSync(path), await keptFiles()]).toEqual([false, []]);
    expect(await run('free-mount', path)).toMatchObject({ code: 3 });
  });

  test('an empty file at the path gives the mount its owner and mode', async () => {
    await writeFile(path, '', { mode: 0o400 }).then(() => chown(path, 107, 107));
    const service = await host.startService(...words());
    expect([await canRead(107), await canRead(108)]).toEqual([true, false]);
    await until(async () => (await keptFiles()).some((name) => name.endsWith('.raw')));
    await service.stop();
  });

  test('a path never gets a new version by itself: not without a seeder, and not after a loss of data', async () => {
    await Promise.all([seeder.kill(), node.kill()]);
    node = await startNode();
    expect(await shows(disk)).toBe(true);

    const update = Buffer.from(disk).fill(1, 4096, 8192);
    await Promise.all([publish(update), node.kill()]);
    node = await startNode();
    expect(await shows(disk)).toBe(true);

    await node.kill();
    await rm(node.directory, { recursive: true });
    node = await startNode();
    expect(await run('mount', 'disk.qcow2', path)).toMatchObject({ code: 6 });
    expect(await run('free-mount', path)).toMatchObject({ code: 0 });
    expect(await shows(update)).toBe(true);
  });

  test('a path whose permissions were lost with the data directory is only for root', async () => {
    await node.kill();
    await rm(node.directory, { recursive: true });
    node = await startNode();
    const service = await host.startService(...words());
    expect([await canRead(0), await canRead(107)]).toEqual([true, false]);
    await service.stop();
  });

  test('of two commands that begin at one path, only one reaches the daemon', async () => {
    process.kill(node.process.pid, 'SIGSTOP');
    onTestFinished(() => void process.kill(node.process.pid, 'SIGCONT'));
    const commands = [1, 2].map(() => host.spawn(...quarry, ...words()));
    expect(await Promise.race(commands.map((command) => once(command, 'exit')))).toEqual([6, null]);
    process.kill(node.process.pid, 'SIGCONT');
    await until(isMounted);
    for (const command of commands.filter(({ exitCode }) => exitCode === null)) {
      command.kill('SIGINT');
      await once(command, 'exit');
    }
  });

  test('the file below a mount belongs to root, and a chmod of it does not stop the next mount', async () => {
    await (await host.startService(...words())).stop();
    for (const change of [() => chown(path, 107, 107), () => chmod(path, 0o660)]) {
      await host.run('umount', '-c', path);
      await change();
      await (await host.startService(...words())).stop();
      expect((await stat(path)).uid).toBe(0);
    }
  });

  test('another image does not inherit the readers of the path', async () => {
    let service = await host.startService(...words('cd.iso'));
    await chown(host.path(path), 107, 107);
    await chmod(host.path(path), 0o644);
    await service.stop();
    const umask = process.umask(0o077);
    service = await host.startService(...words()).finally(() => process.umask(umask));
    expect([await canRead(0), await canRead(107), await canRead(108)]).toEqual([true, false, false]);
    await service.stop();
  });

  test('an ISO, which has no guest view, replaces the disk of a path', async () => {
    expect(await shows(iso, 'cd.iso')).toBe(true);
    expect((await keptFiles()).filter((name) => name.endsWith('.state'))).toHaveLength(1);
    expect(await run('free-mount', path)).toMatchObject({ code: 0 });
    expect(await keptFiles()).toEqual([]);
  });

  test('refuses what is no disk with the reason of the seeder', async () => {
    const output = expect.stringMatching(/no\s+known\s+partition/);
    expect(await run('mount', 'disk.tar.xz', path)).toMatchObject({ code: 3, output });
  });

  test('does not take the rights of root from a socket in the directory of another user', async () => {
    await chown(node.directory, 65_534, 65_534);
    onTestFinished(() => chown(node.directory, 0, 0));
    const service = await host.startService(...words());
    expect(await readFile(`/proc/${service.pid()}/status`, 'utf8')).toMatch(/^Uid:\s0\s65534\s/m);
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
