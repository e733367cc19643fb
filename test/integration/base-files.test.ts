// Tests base file creation end to end: Nova's own code, a real Glance, a seeder, a node, the disk writer and FUSE.
import { createHash, randomBytes, randomUUID } from 'node:crypto';
import { existsSync } from 'node:fs';
import { lstat, mkdir, mkdtemp, readdir, readFile, realpath, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import {
  createCluster,
  createFuseHost,
  findMissingForFuse,
  runToEnd,
  startGatewayNode,
  startWriter,
  until,
  type Cluster,
  type FuseHost,
  type GatewayNode,
  type Member,
  type RunningWriter,
} from '@quarry/rig';
import {
  readAccessLog,
  readsOfImageData,
  startCloud,
  startNovaClient,
  type Cloud,
  type NovaClient,
  type NovaImages,
} from '@quarry/rig/openstack';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';
import { listImages, showMetrics } from '../../packages/daemon/src/control/control-api.ts';
import { pinImage } from '../../packages/daemon/src/features/pins/api.ts';
import { describeWithOpenStack } from '../openstack/describe-with-openstack.ts';
import { installNovaPlugin } from '../openstack/install-nova-plugin.ts';
import { describeIf } from '../setup/describe-with.ts';
import { expectSameBytesEverywhere } from './support/reported-bytes.ts';

const MIB = 2 ** 20;
const { signal } = new AbortController();
const NAMES = [
  'compressed',
  'raw',
  'plugin',
  'kernel',
  'rescue',
  'ramdisk',
  'signed',
  'here',
  'unserved',
  'lazy',
  'late',
] as const;
type Name = (typeof NAMES)[number];

describeWithOpenStack('base files', () => {
  let cluster: Cluster;
  let cloud: Cloud;
  let nova: NovaClient;
  let seeder: Member;
  let node: GatewayNode;
  let writer: RunningWriter;
  let fuse: FuseHost | undefined;
  let instances: string;
  const images = {} as Record<Name, { readonly id: string; readonly path: string; readonly raw: Buffer }>;

  const at = (name: string): string => join(cluster.root, name);
  const baseOf = (name: Name): string =>
    join(instances, '_base', createHash('sha1').update(images[name].id).digest('hex'));
  const novaOn = (url = node.url, client = nova): NovaImages =>
    client.at(url, cloud.alice, { DEFAULT: { instances_path: instances } });
  const spawn = (name: Name, on = novaOn()): Promise<string> =>
    on.spawnDisk({ instance: randomUUID(), image: images[name].id });
  const startNode = async (mode: string, ...more: readonly string[]): Promise<void> => {
    await node?.kill('SIGTERM');
    const flags = ['--bootstrap', seeder.address, '--unshelve-base-files', mode, ...writer.nodeFlags];
    node = await startGatewayNode(cluster, 'node', cloud.glance.url, [...flags, ...more]);
  };
  const count = async (result: string): Promise<number> => {
    const line = new RegExp(`^quarry_base_files_total\\{result="${result}"\\} (\\d+)$`, 'm');
    return Number(line.exec(await node.client.call(showMetrics))?.[1] ?? 0);
  };
  const expectBase = async (name: Name): Promise<void> => {
    await until(async () => (await lstat(baseOf(name))).isFile());
    expect((await readFile(baseOf(name))).equals(images[name].raw)).toBe(true);
    await until(async () => !(await readdir(join(instances, '_base'))).some((file) => file.includes('.')));
  };
  const createImage = async (name: Name): Promise<void> => {
    // Data, a hole, and more data that ends in a partial chunk.
    const raw = Buffer.concat([randomBytes(2 * MIB), Buffer.alloc(3 * MIB), randomBytes(MIB + 1536)]);
    raw.fill(0, 0, 512); // no partition table
    const diskFormat = name === 'raw' || name === 'ramdisk' ? 'raw' : 'qcow2';
    const path = at(`${name}.${diskFormat}`);
    await writeFile(at(`${name}.raw`), raw);
    if (diskFormat !== 'raw')
      await runToEnd(['qemu-img', 'convert', '-cO', 'qcow2', at(`${name}.raw`), path], { signal });
    const more = { visibility: 'public', ...(name === 'signed' && { img_signature: 'abc' }) };
    images[name] = { id: (await cloud.as(cloud.nova).createImage({ name, diskFormat, path, more })).id, path, raw };
  };

  beforeAll(async () => {
    cluster = await createCluster();
    instances = join(await realpath(cluster.root), 'instances');
    await mkdir(instances);
    fuse = findMissingForFuse().length === 0 ? await createFuseHost() : undefined;
    writer = await startWriter({ socket: at('writer'), instances, prefix: fuse?.prefix ?? [] });
    [cloud, nova] = await Promise.all([
      startCloud({ dir: cluster.root }),
      startNovaClient(cluster.root, {}, fuse?.prefix),
    ]);
    await Promise.all(NAMES.map(createImage));
    await writeFile(at('token'), cloud.nova.token, { mode: 0o600 });
    const origin = ['--origin', 'glance', '--origin-url', cloud.glance.url, '--origin-token-file', at('token')];
    seeder = await cluster.startSeeder(
      NAMES.map((name) => images[name].id),
      origin,
    );
    await startNode('whole');
    await until(async () => {
      const listed = await seeder.client.call(listImages, {});
      const hasRawImage = (id: string): boolean =>
        listed.some((each) => each.image === `raw-image:${id}` || (each.image === id && 'rawImageBytes' in each));
      return NAMES.every((name) => name === 'signed' || hasRawImage(images[name].id));
    });
  });

  afterAll(async () => {
    await Promise.all([writer?.stop(), nova?.stop(), fuse?.close()]);
    await cloud?.stop();
    await cluster?.stop();
  });

  test.for(['compressed', 'raw'] as const)(
    'writes the base file of a %s image only once for three new instances',
    async (name) => {
      const reads = async () => readsOfImageData(await readAccessLog(cloud.glance), images[name].id).length;
      const [before, readsBefore] = [await count('whole'), await reads()];
      // Add an entry to each instance directory, because an empty one would be mistaken for a kernel download in
      // progress.
      const ids = [randomUUID(), randomUUID(), randomUUID()];
      for (const id of ids) await mkdir(join(instances, id, 'made'), { recursive: true });
      const disks = await Promise.all(ids.map((instance) => novaOn().spawnDisk({ instance, image: images[name].id })));
      expect([await count('whole'), await reads()]).toEqual([before + 1, readsBefore]);
      const listed = (await node.client.call(listImages, {})).find(({ image }) => image === images[name].id);
      expect(listed?.perDay, 'writing a base file counts as a request for the image').toBeGreaterThan(0);
      const downloads = (await expectSameBytesEverywhere(node)).filter(({ image }) => image === images[name].id);
      const bytesBySource = { local: 0, peer: 0, seeder: 3 * MIB + 1536, origin: 0 };
      expect(downloads).toMatchObject([{ via: 'base', isOk: true, bytesBySource }]);
      await expectBase(name);
      for (const disk of disks) await runToEnd(['qemu-img', 'compare', disk, images[name].path], { signal });
    },
  );

  test('writes the base file when Nova uses the plug-in', async () => {
    const plugin = await installNovaPlugin(await mkdtemp(at('plugin-')));
    const compute = await startNovaClient(cluster.root, { ...plugin, QUARRY_NOVA_GATEWAY: new URL(node.url).host });
    onTestFinished(() => compute.stop());
    const before = await count('whole');
    await spawn('plugin', novaOn(cloud.glance.url, compute));
    expect(await count('whole')).toBe(before + 1);
    await expectBase('plugin');
  });

  test('does not write a base file for a plain download, a kernel or an image with a Glance signature', async () => {
    const [before, { id: image, path }] = [await count('whole'), images.kernel];
    expect(await novaOn().show(image)).toMatchObject({ disk_format: 'qcow2', checksum: expect.any(String) });
    await novaOn().download(image, at('download'));
    const kernel = await novaOn().spawnDisk({ instance: randomUUID(), image, isKernel: true });
    for (const copy of [at('download'), kernel]) await runToEnd(['cmp', copy, path], { signal });
    await rm(join(kernel, '..'), { recursive: true });
    await spawn('signed');
    await expectBase('signed');
    expect(await count('whole')).toBe(before);
  });

  test('delivers a raw kernel or ramdisk to an instance that already has files, as in a rescue', async () => {
    const kernel = { instance: randomUUID(), image: images.ramdisk.id, isKernel: true };
    await mkdir(join(instances, kernel.instance, 'made'), { recursive: true });
    await runToEnd(['cmp', await novaOn().spawnDisk(kernel), images.ramdisk.path], { signal });
    await expectBase('ramdisk');
  });

  test('fails instead of leaving an empty file when Nova unexpectedly requests a qcow2 image as a kernel, and succeeds on retry', async () => {
    const kernel = { instance: randomUUID(), image: images.rescue.id, isKernel: true };
    await mkdir(join(instances, kernel.instance, 'made'), { recursive: true });
    await expect(novaOn().spawnDisk(kernel)).rejects.toThrow();
    expect(existsSync(baseOf('rescue'))).toBe(false);
    await runToEnd(['cmp', await novaOn().spawnDisk(kernel), images.rescue.path], { signal });
  });

  test('lets Nova create the base file if the image is pinned on this host without its raw image', async () => {
    const before = await count('whole');
    await novaOn().download(images.here.id, at('here'));
    await node.client.call(pinImage, { image: images.here.id });
    await spawn('here');
    await expectBase('here');
    expect(await count('whole')).toBe(before);
  });

  test('falls back to a whole base file if the FUSE server is not running', async () => {
    await startNode('lazy');
    await spawn('unserved');
    expect([await count('whole'), await count('lazy')]).toEqual([1, 0]);
    await expectBase('unserved');
  });

  describeIf(findMissingForFuse(), 'lazy base files', () => {
    beforeAll(async () => {
      await fuse?.startService('fuse', '--data', node.directory, '--unshelve-instances', instances);
    });

    test.for([
      ['lazy', 'lazy'],
      ['late', 'auto'],
    ] as const)(
      'serves correct data before the file becomes a regular file (image %s, node restarted in mode %s)',
      async ([name, mode]) => {
        await startNode('lazy', '--download-rate', '1MiB/s');
        const disk = await spawn(name);
        expect(await count('lazy')).toBe(1);
        await startNode(mode);
        expect(await fuse?.run('qemu-img', 'compare', disk, images[name].path)).toMatchObject({ code: 0 });
        await expectBase(name);
      },
    );
  });
});
