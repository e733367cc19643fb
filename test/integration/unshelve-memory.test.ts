// Measures the memory of a host that unshelves many large, sparse disks concurrently, using real Nova code.
import { randomBytes } from 'node:crypto';
import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { hasSigned } from '@quarry/rig';
import { changeDisk, createDisk, startSite, type GuestWrite, type SiteSnapshot } from '@quarry/rig/openstack';
import { measureHostMemory } from '@quarry/storm';
import { expect, test } from 'vitest';
import { describeWithOpenStack } from '../openstack/describe-with-openstack.ts';
import { countPrepared, startUnshelveHosts } from './support/site-steps.ts';

const INSTANCES = 20;
const DISK_GIB = 20;

/** Returns writes of the same random data at `offsetMiB` within each GiB of a disk. */
function writesEverywhere(offsetMiB: number): GuestWrite[] {
  const data = randomBytes(2 ** 18);
  return Array.from({ length: DISK_GIB }, (_, gib) => [1024 * gib + offsetMiB, data]);
}

describeWithOpenStack(`a host with ${INSTANCES} concurrent unshelves of ${DISK_GIB} GiB disks`, () => {
  test('uses less memory than the README specifies', { timeout: 900_000 }, async () => {
    await using site = await startSite({ daemons: 'in-process', asInstalled: true });
    const { shelving, host, publish } = await startUnshelveHosts(site, { launch: { hasOwnProcess: true } });
    const disk = await createDisk(site.root, DISK_GIB * 2 ** 30, ...writesEverywhere(1));
    const base = await publish(disk, 'shared');
    const snapshots: SiteSnapshot[] = [];
    for (let number = 0; number < INSTANCES; number += 1)
      snapshots.push(await site.shelve(shelving, await changeDisk(disk, ...writesEverywhere(2 + number)), base));
    const ids = snapshots.map(({ id }) => id);
    await hasSigned(shelving.node(), ids);
    await Promise.all(snapshots.map((snapshot) => site.unshelve(host, snapshot)));

    const peakMiB = await measureHostMemory([host.writer(), host.node().process].map(({ pid }) => ({ pid, host: 0 })));
    process.stdout.write(`peak memory of the node and the disk writer: ${Math.round(peakMiB)} MiB\n`);
    const readme = await readFile(join(import.meta.dirname, '../../README.md'), 'utf8');
    await expect.poll(() => countPrepared(host.node())).toBe(INSTANCES);
    expect(peakMiB).toBeGreaterThan(100);
    expect(peakMiB).toBeLessThan(Number(/(\d+) MiB of memory/.exec(readme)?.[1]));
  });
});
