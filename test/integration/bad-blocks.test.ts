// Changes blocks below a host's file system while its instances are shelved. The page cache keeps the good data, so only
// a read from the device finds the damage. btrfs has checksums, and so turns a changed block into an unreadable one.
// The opposite case is a bad copy in the page cache of a block that is intact on the device.
import { randomBytes, randomUUID } from 'node:crypto';
import { mkdir, open, readdir, readFile, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { evictPacks, showPins, showStatus } from '@quarry/daemon';
import { basePathOf, findMissingForFuse, readMetric, runToEnd, until, type Member, type Seeder } from '@quarry/rig';
import { changeDisk, createDisk, startSite, type Site, type SiteSnapshot } from '@quarry/rig/openstack';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';
import { describeWithOpenStack } from '../openstack/describe-with-openstack.ts';
import { describeIf } from '../setup/describe-with.ts';
import { canMount, onLoopDevice } from './support/private-mount.ts';
import { addBaseFile, countPrepared } from './support/site-steps.ts';

const MIB = 2 ** 20;
const DISK_MIB = 64;
const DEVICE_MIB = 1024;
const ROT = 'rot!';
const DROP_PAGES = ['dd', 'if={}', 'iflag=nocache', 'count=0', 'status=none'];
const FILE_SYSTEMS = ['xfs', 'ext4', 'btrfs'];
const mountable = await Promise.all(FILE_SYSTEMS.map((name) => canMount(onLoopDevice(`mkfs.${name}`))));
const missing = [...findMissingForFuse(), ...FILE_SYSTEMS.filter((_, i) => !mountable[i])];

/** Starts a host whose cache and instances share a file system on a loop device. */
async function startHostOn(site: Site, fileSystem: string) {
  const directory = join(site.root, fileSystem);
  const prefix = site.mounts?.prefix ?? [];
  const image = `${directory}.img`;
  await mkdir(directory);
  await runToEnd(['sh', '-c', onLoopDevice(`mkfs.${fileSystem}`, `${DEVICE_MIB}M`), directory]);
  const device = (await runToEnd(['findmnt', '-no', 'SOURCE', directory])).stdout.trim();
  onTestFinished(async () => void (await runToEnd(['umount', '--lazy', directory])));
  await runToEnd([...prefix, 'mount', device, directory]);
  onTestFinished(async () => void (await runToEnd([...prefix, 'umount', '--lazy', directory])));
  const instances = join(directory, 'instances');
  const host = await site.startHost(fileSystem, { instances, launch: { hasOwnProcess: true } });
  onTestFinished(() => host.node().kill().then(host.stop));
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
    const { stdout } = await runToEnd(['qemu-img', 'map', '--force-share', '--output=json', '-f', 'raw', image]);
    const extents = JSON.parse(stdout) as { start: number; length: number; data: boolean }[];
    let copies = 0;
    for (const { start, length } of extents.filter(({ data }) => data)) {
      const { buffer } = await file.read(Buffer.alloc(length), 0, length, start);
      for (let at = 0; at < length; at += 4096) {
        if (buffer.toString('latin1', at, at + text.length) !== text) continue;
        await file.write(replacement, start + at);
        copies += 1;
      }
    }
    expect(copies).toBeGreaterThan(0);
  };
  return {
    ...host,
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

/** Returns random data that contains `marker` in the middle. */
function markedBytes(marker: string): Buffer {
  const data = randomBytes(4 * MIB);
  data.write(marker, 2 * MIB);
  return data;
}

async function warningsOf({ client }: Member): Promise<string> {
  return JSON.stringify((await client.call(showStatus)).warnings);
}

describeWithOpenStack('an unshelve', () => {
  describeIf(missing, 'on a disk with bad blocks', () => {
    let site: Site;
    let seeder: Seeder;
    beforeAll(async () => {
      site = await startSite({ daemons: 'in-process', hasFuse: true });
      seeder = await site.startSeeder({ flags: ['--shelved-replicas=1'] });
    });
    afterAll(() => site?.stop());

    test.for([
      ['xfs', 'the seeder'],
      ['ext4', 'Glance'],
      ['btrfs', 'the seeder'],
    ] as const)('on %s takes those blocks from %s, and names the damaged files', async ([fileSystem, source]) => {
      const host = await startHostOn(site, fileSystem);
      const node = host.node();
      const inBase = randomUUID();
      const baseDisk = await createDisk(site.root, DISK_MIB * MIB, [1, markedBytes(inBase)]);
      const base = await site.publish(baseDisk);
      await seeder.seed(base.id, { getsRawImage: true });
      const baseFile = basePathOf(host.instances, base.id);
      await addBaseFile(host, base);

      const shelve = async () => {
        const marker = randomUUID();
        return { ...(await site.shelve(host, await changeDisk(baseDisk, [8, markedBytes(marker)]), base)), marker };
      };
      const [healthy, withBadReplica, withBadBase] = [await shelve(), await shelve(), await shelve()];
      for (const { id } of [healthy, withBadReplica, withBadBase])
        await until(async () =>
          (await node.client.call(showPins)).pins.some(
            (pin) => pin.host === node.id && pin.image === id && pin.state === 'complete' && pin.reason === '',
          ),
        );
      const unshelve = (snapshot: SiteSnapshot) => site.unshelve(host, snapshot, { comparesOnDevice: true });

      if (fileSystem === 'ext4') await host.misread(healthy.marker);
      await unshelve(healthy);
      expect(await warningsOf(node)).not.toContain('corrupt');

      if (source === 'Glance') await seeder.client.call(evictPacks, { maxBytes: 0 });
      // A copy from good pages gives a correct disk without ever touching the bad block, whereas a clone shares it.
      await host.damage(withBadReplica.marker, { isHidden: fileSystem !== 'ext4' });
      await unshelve(withBadReplica);
      expect(await warningsOf(node)).toMatch(/unreadable blocks in \S+\.pack/);
      expect(await warningsOf(node)).not.toContain(baseFile);

      // This also damages the cache's copy of the block, which is where the unshelve looks next.
      await host.damage(inBase);
      await unshelve(withBadBase);
      await expect.poll(() => warningsOf(node)).toContain(`the base file ${baseFile} of image ${base.id}`);
      await expect.poll(() => countPrepared(node)).toBe(3);

      if (fileSystem === 'btrfs') {
        // An ordinary download reads through the page cache, and must not mistake a bad block for a failed disk.
        await host.damage(healthy.marker, { isHidden: false });
        await site.novaOn(host).download(healthy.id, join(site.root, 'download'));
        await runToEnd(['cmp', healthy.path, join(site.root, 'download')]);
        expect(await warningsOf(node)).not.toContain('unavailable');
        expect(await readMetric(node, 'quarry_origin_egress_bytes_total')).toBe(0);
      }
      if (fileSystem !== 'xfs') return;
      await rm(baseFile);
      await expect.poll(() => warningsOf(node)).not.toContain(baseFile);
    });
  });
});
