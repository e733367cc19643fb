// Tests unshelves whose changed blocks exist only in Glance, using real daemons, a real Glance and real Nova code.
import { createHash } from 'node:crypto';
import { copyFile, lstat } from 'node:fs/promises';
import { join } from 'node:path';
import { hasSigned, findMissingForFuse, runToEnd, until, type Member } from '@quarry/rig';
import { expect, test } from 'vitest';
import { evictPacks, showMetrics } from '../../packages/daemon/src/control/control-api.ts';
import { describeWithOpenStack } from '../openstack/describe-with-openstack.ts';
import { describeIf } from '../setup/describe-with.ts';
import { startUnshelveSite, writeRandom } from './support/unshelve-site.ts';

const MIB = 2 ** 20;
const DISK_MIB = 64;
const BASE_MIB = 4;
const CACHE_MIB = 12;

async function readMetric({ client }: Member, name: string): Promise<number> {
  const lines = (await client.call(showMetrics)).split('\n');
  return Number(lines.find((line) => line.startsWith(`${name} `))?.split(' ')[1]);
}

describeWithOpenStack('an unshelve', () => {
  describeIf(findMissingForFuse(), 'with changed blocks that exist only in Glance', () => {
    test('prepares the disk from one read of the snapshot, with a lazy base file if the changes fit in the cache', async () => {
      const site = await startUnshelveSite({
        nodeFlags: [],
        hasFuse: true,
        hostFlags: [`--cache-size=${CACHE_MIB}MiB`],
      });
      const seeder = site.seeder.member();
      const baseFileOf = (id: string) =>
        join(site.root, 'instances/_base', createHash('sha1').update(id).digest('hex'));
      const baseImage = join(site.root, 'baseImage');
      await runToEnd(['qemu-img', 'create', '-f', 'qcow2', baseImage, `${DISK_MIB}M`]);
      await writeRandom(baseImage, 1, BASE_MIB);
      const base = await site.publish(baseImage, 'community');
      // Simulate a base file that Nova created before Quarry was installed, so the host's cache has none of the base
      // image.
      await runToEnd(['qemu-img', 'convert', '-O', 'raw', baseImage, baseFileOf(base)]);
      const shelve = async (changedMiB: number) => {
        const disk = `${baseImage}.${changedMiB}`;
        await copyFile(baseImage, disk);
        await writeRandom(disk, 1 + BASE_MIB, changedMiB);
        const shelved = await site.shelve(disk, base);
        await hasSigned(site.shelving, [shelved.snapshot]);
        await until(() => site.seeder.hasRawImage(shelved.snapshot));
        return { shelved, changedMiB };
      };
      const instances = [await shelve(CACHE_MIB / 2), await shelve(2 * CACHE_MIB)];
      await site.shelving.kill('SIGTERM');
      const maxBytes = (BASE_MIB + 1) * MIB;
      await until(async () => (await seeder.client.call(evictPacks, { maxBytes })).keptBytes <= maxBytes);

      const countStoreBytes = (member: Member) => readMetric(member, 'quarry_origin_egress_bytes_total');
      const seederBytes = await countStoreBytes(seeder);
      for (const { shelved, changedMiB } of instances) {
        const bytesBefore = await countStoreBytes(site.node);
        await site.unshelve(shelved, DISK_MIB * MIB);
        const storeBytes = (await countStoreBytes(site.node)) - bytesBefore;
        expect(storeBytes).toBeGreaterThanOrEqual(changedMiB * MIB);
        expect(storeBytes).toBeLessThanOrEqual((await lstat(shelved.path)).size);
        expect((await lstat(baseFileOf(shelved.snapshot))).isSymbolicLink()).toBe(changedMiB < CACHE_MIB);
      }
      expect(await readMetric(site.node, 'quarry_unshelve_disks_total{result="prepared"}')).toBe(instances.length);
      expect(await readMetric(site.node, 'quarry_slow_unshelves_total{cause="not-ready"}')).toBe(instances.length);
      expect(await readMetric(seeder, 'quarry_pins{owner="lazy"}')).toBe(1);
      expect((await countStoreBytes(seeder)) - seederBytes).toBeLessThan(MIB);
      expect((await site.node.client.call(evictPacks, {})).keptBytes).toBeLessThan(CACHE_MIB * MIB);
    });
  });
});
