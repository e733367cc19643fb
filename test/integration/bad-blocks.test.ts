// Changes blocks below a host's file system while its instances are shelved. The page cache keeps the good data, so only
// a read from the device finds the damage. btrfs has checksums, and so turns a changed block into an unreadable one.
// The opposite case is a bad copy in the page cache of a block that is intact on the device.
import { randomBytes, randomUUID } from 'node:crypto';
import { copyFile, mkdir, open, readdir, readFile, rm, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { basePathOf, findMissingForFuse, runToEnd, until, type Member } from '@quarry/rig';
import { expect, onTestFinished, test } from 'vitest';
import { evictPacks, showMetrics, showStatus } from '../../packages/daemon/src/control/control-api.ts';
import { showPins } from '../../packages/daemon/src/features/pins/api.ts';
import { describeWithOpenStack } from '../openstack/describe-with-openstack.ts';
import { describeIf } from '../setup/describe-with.ts';
import { canMount, onLoopDevice } from './support/private-mount.ts';
import { countPrepared } from './support/replica-site.ts';
import { startUnshelveSite } from './support/unshelve-site.ts';

const MIB = 2 ** 20;
const DISK_MIB = 64;
const DEVICE_MIB = 1024;
const ROT = 'rot!';
const DROP_PAGES = ['dd', 'if={}', 'iflag=nocache', 'count=0', 'status=none'];
const FILE_SYSTEMS = ['xfs', 'ext4', 'btrfs'];
const mountable = await Promise.all(FILE_SYSTEMS.map((name) => canMount(onLoopDevice(`mkfs.${name}`))));
const missing = [...findMissingForFuse(), ...FILE_SYSTEMS.filter((_, i) => !mountable[i])];

type Site = Awaited<ReturnType<typeof startUnshelveSite>>;

/** Starts a host whose cache and instances share a file system on a loop device. */
async function startHostOn(site: Site, fileSystem: string) {
  const directory = join(dirname(site.node.directory), fileSystem);
  const image = `${directory}.img`;
  await mkdir(directory);
  await runToEnd(['sh', '-c', onLoopDevice(`mkfs.${fileSystem}`, `${DEVICE_MIB}M`), directory]);
  const device = (await runToEnd(['findmnt', '-no', 'SOURCE', directory])).stdout.trim();
  onTestFinished(async () => void (await runToEnd(['umount', '--lazy', directory])));
  await runToEnd([...site.prefix, 'mount', device, directory]);
  onTestFinished(async () => void (await runToEnd([...site.prefix, 'umount', '--lazy', directory])));
  const host = await site.startCompute(fileSystem, directory);
  onTestFinished(() => host.node.kill());
  const readPages = async (): Promise<void> => {
    for (const entry of await readdir(directory, { recursive: true, withFileTypes: true }))
      if (entry.isFile() && /\.(pack|image)$|^[\da-f]{40}$/.test(entry.name))
        await readFile(join(entry.parentPath, entry.name));
  };
  const dropPages = (): Promise<unknown> =>
    runToEnd(['find', directory, '-xdev', '-type', 'f', '-size', '+1M', '-exec', ...DROP_PAGES, ';']);
  /** Overwrites the start of every block on the device that begins with `text`. */
  const overwrite = async (text: string, replacement: string): Promise<void> => {
    await using file = await open(image, 'r+');
    const block = Buffer.alloc(MIB);
    let copies = 0;
    for (let offset = 0; offset < DEVICE_MIB * MIB; offset += MIB) {
      await file.read(block, 0, MIB, offset);
      for (let at = 0; at < MIB; at += 4096) {
        if (block[at] === 0 || block.toString('latin1', at, at + text.length) !== text) continue;
        await file.write(replacement, offset + at);
        copies += 1;
      }
    }
    expect(copies).toBeGreaterThan(0);
  };
  return {
    ...host,
    instances: join(directory, 'instances'),
    /** Overwrites every copy of `marker` on the device. With `isHidden`, the page cache keeps the good data. */
    async damage(marker: string, { isHidden = true } = {}): Promise<void> {
      await runToEnd(['sync', '--file-system', directory]);
      await (isHidden ? readPages() : dropPages());
      await overwrite(marker, ROT);
    },
    /** Leaves a bad copy in the page cache of every block with `marker`, as a device does that misreads them once. */
    async misread(marker: string): Promise<void> {
      await runToEnd(['sync', '--file-system', directory]);
      await dropPages();
      await overwrite(marker, ROT);
      await readPages();
      await overwrite(ROT + marker.slice(ROT.length), marker);
    },
  };
}

/** Writes random data into a qcow2 disk, and returns a marker that occurs in the middle of that data. */
async function writeMarked(disk: string, offsetMiB: number): Promise<string> {
  const marker = randomUUID();
  const data = randomBytes(4 * MIB);
  data.write(marker, 2 * MIB);
  await writeFile(`${disk}.data`, data);
  await runToEnd(['qemu-io', '-f', 'qcow2', '-c', `write -s ${disk}.data ${offsetMiB}M 4M`, disk]);
  return marker;
}

async function warningsOf({ client }: Member): Promise<string> {
  return JSON.stringify((await client.call(showStatus)).warnings);
}

describeWithOpenStack('an unshelve', () => {
  describeIf(missing, 'on a disk with bad blocks', () => {
    test.for([
      ['xfs', 'the seeder'],
      ['ext4', 'Glance'],
      ['btrfs', 'the seeder'],
    ] as const)('on %s takes those blocks from %s, and names the damaged files', async ([fileSystem, source]) => {
      const site = await startUnshelveSite({ nodeFlags: [], hasFuse: true });
      const host = await startHostOn(site, fileSystem);
      const baseImage = join(site.root, 'base-image');
      await runToEnd(['qemu-img', 'create', '-f', 'qcow2', baseImage, `${DISK_MIB}M`]);
      const inBase = await writeMarked(baseImage, 1);
      const base = await site.publish(baseImage, 'community');
      const baseFile = basePathOf(host.instances, base);
      await runToEnd(['qemu-img', 'convert', '-O', 'raw', baseImage, baseFile]);

      const shelve = async () => {
        const disk = join(site.root, randomUUID());
        await copyFile(baseImage, disk);
        const marker = await writeMarked(disk, 8);
        return { ...(await site.shelve(disk, base, host.node)), marker };
      };
      const [healthy, withBadReplica, withBadBase] = [await shelve(), await shelve(), await shelve()];
      await until(async () => {
        const { pins } = await host.node.client.call(showPins);
        const own = pins.filter((pin) => pin.host === host.node.id && pin.owner === 'shelve');
        return own.filter(({ state, reason }) => state === 'complete' && reason === '').length === 3;
      });
      const unshelve = async ({ path, instance, snapshot }: typeof healthy): Promise<void> => {
        const disk = await host.compute.unshelveDisk({ instance, snapshot, base, diskBytes: DISK_MIB * MIB });
        await runToEnd(['qemu-img', 'compare', '-T', 'none', disk.path, path], { prefix: site.prefix });
      };

      if (fileSystem === 'ext4') await host.misread(healthy.marker);
      await unshelve(healthy);
      expect(await warningsOf(host.node)).not.toContain('corrupt');

      if (source === 'Glance') await site.seeder.member().client.call(evictPacks, { maxBytes: 0 });
      // A copy from good pages gives a correct disk without ever touching the bad block, whereas a clone shares it.
      await host.damage(withBadReplica.marker, { isHidden: fileSystem !== 'ext4' });
      await unshelve(withBadReplica);
      expect(await warningsOf(host.node)).toMatch(/unreadable blocks in \S+\.pack/);
      expect(await warningsOf(host.node)).not.toContain(baseFile);

      // This also damages the cache's copy of the block, which is where the unshelve looks next.
      await host.damage(inBase);
      await unshelve(withBadBase);
      await expect.poll(() => warningsOf(host.node)).toContain(`the base file ${baseFile} of image ${base}`);
      expect(await countPrepared(host.node)).toBe(3);

      if (fileSystem === 'btrfs') {
        // An ordinary download reads through the page cache, and must not mistake a bad block for a failed disk.
        await host.damage(healthy.marker, { isHidden: false });
        await host.compute.download(healthy.snapshot, join(site.root, 'download'));
        await runToEnd(['cmp', healthy.path, join(site.root, 'download')]);
        expect(await warningsOf(host.node)).not.toContain('unavailable');
        expect(await host.node.client.call(showMetrics)).toContain('quarry_origin_egress_bytes_total 0\n');
      }
      if (fileSystem !== 'xfs') return;
      await rm(baseFile);
      await expect.poll(() => warningsOf(host.node)).not.toContain(baseFile);
    });
  });
});
