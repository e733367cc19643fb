// Tests snapshots that exceed Quarry's limits, using real daemons, a real Glance and real Nova code.
import { randomBytes } from 'node:crypto';
import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { listFetches, startPrefetch } from '@quarry/daemon';
import { hasSigned, mainScript, readMetric, until } from '@quarry/rig';
import { createRawDisk, startSite, type SiteHost, type SiteSnapshot } from '@quarry/rig/openstack';
import { expect, test } from 'vitest';
import { describeWithOpenStack } from '../openstack/describe-with-openstack.ts';

const CLUSTER_BYTES = 2 ** 16;
const DISK_BYTES = 2 ** 30;
const TOO_LARGE = 'the image is too large or too fragmented for Quarry';
const repeat = (count: number, part: () => Buffer): Buffer => Buffer.concat(Array.from({ length: count }, part));

const launch = { command: ['--import', join(import.meta.dirname, 'support/small-limits.ts'), mainScript] };

/** Waits until the host has recorded a download of the snapshot that matches `fields`. */
async function expectRecorded(host: SiteHost, { id }: SiteSnapshot, fields: object): Promise<void> {
  await expect
    .poll(() => host.node().client.call(listFetches, {}))
    .toContainEqual(expect.objectContaining({ image: id, ...fields }));
}

function slowBecause(reason: string): object {
  return { slowUnshelve: expect.objectContaining({ cause: 'snapshot', reason: expect.stringContaining(reason) }) };
}

describeWithOpenStack('a snapshot that exceeds a limit', () => {
  test('stays intact in Glance, costs the seeder at most one read, and reports the reason', async () => {
    await using site = await startSite({ daemons: 'in-process' });
    const seeder = await site.startSeeder({ launch, flags: ['--shelved-replicas=1'] });
    const [shelving, host] = await Promise.all([
      site.startHost('shelving', { launch, hasWriter: false }),
      site.startHost('unshelving', { launch }),
    ]);
    const createDisk = (bytes: Buffer) => createRawDisk(site.root, Buffer.concat([Buffer.alloc(CLUSTER_BYTES), bytes]));
    const base = await site.publish(await createDisk(randomBytes(2 ** 20)), { visibility: 'shared' });
    await seeder.seed(base.id, { getsRawImage: true });
    const shelve = async (bytes: Buffer) => site.shelve(shelving, await createDisk(bytes), base);
    const unshelve = (on: SiteHost, shelved: SiteSnapshot) => site.unshelve(on, shelved, { diskBytes: DISK_BYTES });
    const prefetch = (on: SiteHost, { id }: SiteSnapshot) =>
      seeder.client.call(startPrefetch, { images: [id], nodes: [on.node().id], zones: [], percent: 100 });
    const expectIntactDownload = async (on: SiteHost, { id, path }: SiteSnapshot): Promise<void> => {
      await site.novaOn(on).download(id, join(site.root, 'download'));
      expect((await readFile(join(site.root, 'download'))).equals(await readFile(path))).toBe(true);
    };
    const countSeederBytes = () => readMetric(seeder, 'quarry_watch_read_bytes_total');

    const cluster = randomBytes(CLUSTER_BYTES);
    const cases = [
      { bytes: randomBytes(17 * 2 ** 20), maxReads: 0, reason: 'larger than the maximum of 16.0 MiB' },
      { bytes: repeat(64, () => cluster), maxReads: 1, reason: 'more than 32 separate runs' },
    ];
    for (const { bytes, maxReads, reason } of cases) {
      const bytesBefore = await countSeederBytes();
      const shelved = await shelve(bytes);
      await until(async () => (await shelving.run('explain', shelved.instance)).out.includes('IMAGE_TOO_LARGE'));

      await expect(prefetch(host, shelved)).rejects.toThrow(reason);
      const readBytes = await countSeederBytes();
      expect(readBytes - bytesBefore).toBeLessThanOrEqual(maxReads * shelved.imageBytes);

      await expectIntactDownload(host, shelved);
      await expectRecorded(host, shelved, { whyNotShared: expect.stringContaining(TOO_LARGE) });
      await unshelve(host, shelved);
      await expectRecorded(host, shelved, slowBecause(reason));
      expect(await countSeederBytes()).toBe(readBytes);
    }

    // Only the virtual disk is too fragmented, so the file is still shared.
    const sparse = await shelve(repeat(32, () => Buffer.concat([randomBytes(CLUSTER_BYTES)], 2 * CLUSTER_BYTES)));
    await hasSigned(shelving.node(), [sparse.id]);
    await unshelve(host, sparse);
    await expectRecorded(host, sparse, slowBecause('33 extents, but at most 32 are allowed'));

    // This snapshot fits the format, but its chunk digests do not fit in one host's memory limit.
    const env = { ...process.env, QUARRY_TEST_MEMORY_BYTES: '1' };
    const small = await site.startHost('small', { launch: { ...launch, env } });
    const usual = await shelve(randomBytes(2 ** 21));
    await hasSigned(shelving.node(), [usual.id]);
    const { nodes } = await prefetch(small, usual);
    expect(nodes).toMatchObject([{ reason: expect.stringContaining('Raise MemoryHigh') }]);
    await expectIntactDownload(small, usual);
    await expectRecorded(small, usual, { whyNotShared: expect.stringContaining(TOO_LARGE) });
    await unshelve(small, usual);
    await expectRecorded(small, usual, slowBecause('Raise MemoryHigh'));
  });
});
