// Tests base file creation end to end: Nova's own code, a real Glance, a seeder, a node, the disk writer and FUSE.
import { randomBytes, randomUUID } from 'node:crypto';
import { existsSync } from 'node:fs';
import { lstat, mkdir, mkdtemp, readdir, readFile, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { listImages } from '@quarry/daemon';
import { basePathOf, findMissingForFuse, readMetric, runToEnd, until } from '@quarry/rig';
import { createRawDisk, startNovaClient, startSite } from '@quarry/rig/openstack';
import type { NovaImages, Site, SiteHost, SiteImage } from '@quarry/rig/openstack';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';
import { pinImage } from '../../packages/daemon/src/features/pins/api.ts';
import { describeWithOpenStack } from '../openstack/describe-with-openstack.ts';
import { installNovaPlugin } from '../openstack/install-nova-plugin.ts';
import { describeIf } from '../setup/describe-with.ts';
import { expectSameBytesEverywhere } from './support/reported-bytes.ts';

const MIB = 2 ** 20;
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
  let site: Site;
  let host: SiteHost;
  let instances: string;
  const images = {} as Record<Name, SiteImage & { readonly raw: Buffer }>;

  const at = (name: string): string => join(site.root, name);
  const baseOf = (name: Name): string => basePathOf(instances, images[name].id);
  const novaOn = (): NovaImages => site.novaOn(host);
  const spawn = (name: Name): Promise<string> => site.boot(host, images[name]);
  const restartNode = async (mode: string, ...more: readonly string[]): Promise<void> => {
    await host.node().kill('SIGTERM');
    await host.start(['--unshelve-base-files', mode, ...more]);
  };
  const count = (result: string) => readMetric(host.node(), `quarry_base_files_total{result="${result}"}`);
  const expectBase = async (name: Name): Promise<void> => {
    await until(async () => (await lstat(baseOf(name))).isFile());
    expect((await readFile(baseOf(name))).equals(images[name].raw)).toBe(true);
    await until(async () => !(await readdir(join(instances, '_base'))).some((file) => file.includes('.')));
  };
  const createImage = async (name: Name): Promise<void> => {
    // Data, a hole, and more data that ends in a partial chunk.
    const raw = Buffer.concat([randomBytes(2 * MIB), Buffer.alloc(3 * MIB), randomBytes(MIB + 1536)]);
    raw.fill(0, 0, 512); // no partition table
    const format = name === 'raw' || name === 'ramdisk' ? 'raw' : 'compressed';
    const more = name === 'signed' ? { img_signature: 'abc' } : {};
    const disk = await createRawDisk(site.root, raw);
    images[name] = { ...(await site.publish(disk, { format, visibility: 'public', more })), raw };
  };

  beforeAll(async () => {
    site = await startSite({ daemons: 'in-process', hasKeystone: true, hasFuse: findMissingForFuse().length === 0 });
    await Promise.all(NAMES.map(createImage));
    const seeder = await site.startSeeder({ images: NAMES.map((name) => images[name].id) });
    host = await site.startHost('node', { writer: {}, hasFuse: false, flags: ['--unshelve-base-files', 'whole'] });
    instances = host.instances;
    await until(async () => {
      const listed = await seeder.client.call(listImages, {});
      const hasRawImage = (id: string): boolean =>
        listed.some((each) => each.image === `raw-image:${id}` || (each.image === id && 'rawImageBytes' in each));
      return NAMES.every((name) => name === 'signed' || hasRawImage(images[name].id));
    });
  });

  afterAll(() => site?.stop());

  test.for(['compressed', 'raw'] as const)(
    'writes the base file of a %s image only once for three new instances',
    async (name) => {
      const reads = async () => (await site.listStoreReads(images[name])).length;
      const [before, readsBefore] = [await count('whole'), await reads()];
      // Add an entry to each instance directory, because an empty one would be mistaken for a kernel download in
      // progress.
      const ids = [randomUUID(), randomUUID(), randomUUID()];
      for (const id of ids) await mkdir(join(instances, id, 'made'), { recursive: true });
      const disks = await Promise.all(ids.map((instance) => novaOn().spawnDisk({ instance, image: images[name].id })));
      await expect.poll(() => count('whole')).toBe(before + 1);
      expect(await reads()).toBe(readsBefore);
      const listed = (await host.node().client.call(listImages, {})).find(({ image }) => image === images[name].id);
      expect(listed?.perDay, 'writing a base file counts as a request for the image').toBeGreaterThan(0);
      const downloads = (await expectSameBytesEverywhere(host.node())).filter(({ image }) => image === images[name].id);
      const bytesBySource = { local: 0, peer: 0, seeder: 3 * MIB + 1536, origin: 0 };
      expect(downloads).toMatchObject([{ via: 'base', isOk: true, bytesBySource }]);
      await expectBase(name);
      for (const disk of disks) await runToEnd(['qemu-img', 'compare', disk, images[name].path]);
    },
  );

  test('writes the base file when Nova uses the plug-in', async () => {
    const plugin = await installNovaPlugin(await mkdtemp(at('plugin-')));
    const nova = await startNovaClient(site.root, { ...plugin, QUARRY_NOVA_GATEWAY: new URL(host.node().url).host });
    onTestFinished(() => nova.stop());
    const before = await count('whole');
    await site.boot({ instances, node: () => site.glance }, images.plugin, { nova });
    await expect.poll(() => count('whole')).toBe(before + 1);
    await expectBase('plugin');
  });

  test('does not write a base file for a plain download, a kernel or an image with a Glance signature', async () => {
    const [before, { id: image, path }] = [await count('whole'), images.kernel];
    expect(await novaOn().show(image)).toMatchObject({ disk_format: 'qcow2', checksum: expect.any(String) });
    await novaOn().download(image, at('download'));
    const kernel = await novaOn().spawnDisk({ instance: randomUUID(), image, isKernel: true });
    for (const copy of [at('download'), kernel]) await runToEnd(['cmp', copy, path]);
    await rm(join(kernel, '..'), { recursive: true });
    await spawn('signed');
    await expectBase('signed');
    expect(await count('whole')).toBe(before);
  });

  test('delivers a raw kernel or ramdisk to an instance that already has files, as in a rescue', async () => {
    const kernel = { instance: randomUUID(), image: images.ramdisk.id, isKernel: true };
    await mkdir(join(instances, kernel.instance, 'made'), { recursive: true });
    await runToEnd(['cmp', await novaOn().spawnDisk(kernel), images.ramdisk.path]);
    await expectBase('ramdisk');
  });

  test('fails instead of leaving an empty file when Nova unexpectedly requests a qcow2 image as a kernel, and succeeds on retry', async () => {
    const kernel = { instance: randomUUID(), image: images.rescue.id, isKernel: true };
    await mkdir(join(instances, kernel.instance, 'made'), { recursive: true });
    await expect(novaOn().spawnDisk(kernel)).rejects.toThrow();
    expect(existsSync(baseOf('rescue'))).toBe(false);
    await runToEnd(['cmp', await novaOn().spawnDisk(kernel), images.rescue.path]);
  });

  test('lets Nova create the base file if the image is pinned on this host without its raw image', async () => {
    const before = await count('whole');
    await novaOn().download(images.here.id, at('here'));
    await host.node().client.call(pinImage, { image: images.here.id });
    await spawn('here');
    await expectBase('here');
    expect(await count('whole')).toBe(before);
  });

  test('falls back to a whole base file if the FUSE server is not running', async () => {
    await restartNode('lazy');
    await spawn('unserved');
    await expect.poll(async () => [await count('whole'), await count('lazy')]).toEqual([1, 0]);
    await expectBase('unserved');
  });

  describeIf(findMissingForFuse(), 'lazy base files', () => {
    beforeAll(async () => {
      await site.mounts?.startService('fuse', '--data', host.directory, '--unshelve-instances', instances);
    });

    test.for([
      ['lazy', 'lazy'],
      ['late', 'auto'],
    ] as const)(
      'serves correct data before the file becomes a regular file (image %s, node restarted in mode %s)',
      async ([name, mode]) => {
        await restartNode('lazy', '--download-rate', '1MiB/s');
        const disk = await spawn(name);
        await expect.poll(() => count('lazy')).toBe(1);
        await restartNode(mode);
        expect(await site.mounts?.run('qemu-img', 'compare', disk, images[name].path)).toMatchObject({ code: 0 });
        await expectBase(name);
      },
    );
  });
});
