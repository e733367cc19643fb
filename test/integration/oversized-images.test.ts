// Tests snapshots that exceed Quarry's limits, using real daemons, a real Glance and real Nova code.
import { randomBytes } from 'node:crypto';
import { readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { hasSigned, mainScript, runQuarry, runToEnd, until, type Member } from '@quarry/rig';
import { expect, onTestFinished, test, vi } from 'vitest';
import { showMetrics } from '../../packages/daemon/src/control/control-api.ts';
import { listFetches } from '../../packages/daemon/src/features/explain/index.ts';
import { startPrefetch } from '../../packages/daemon/src/features/prefetch/api.ts';
import { describeWithOpenStack } from '../openstack/describe-with-openstack.ts';
import { startUnshelveSite, type Shelved } from './support/unshelve-site.ts';

type Site = Awaited<ReturnType<typeof startUnshelveSite>>;

const CLUSTER_BYTES = 2 ** 16;
const DISK_BYTES = 2 ** 30;
const TOO_LARGE = 'the image is too large or too fragmented for Quarry';
const repeat = (count: number, part: () => Buffer): Buffer => Buffer.concat(Array.from({ length: count }, part));

async function startSite() {
  const nodeFlags = ['--conditions=source', '--import', join(import.meta.dirname, 'support/small-limits.ts')];
  const site = await startUnshelveSite({ nodeFlags, script: mainScript });
  const createDisk = async (name: string, bytes: Buffer): Promise<string> => {
    const path = join(site.root, name);
    await writeFile(`${path}.raw`, Buffer.concat([Buffer.alloc(CLUSTER_BYTES), bytes]));
    await runToEnd(['qemu-img', 'convert', '-f', 'raw', '-O', 'qcow2', `${path}.raw`, path]);
    return path;
  };
  const base = await site.publish(await createDisk('base', randomBytes(2 ** 20)));
  return { site, shelve: async (name: string, bytes: Buffer) => site.shelve(await createDisk(name, bytes), base) };
}

function prefetch({ seeder }: Site, host: Member, { snapshot }: Shelved) {
  return seeder.member().client.call(startPrefetch, { images: [snapshot], nodes: [host.id], zones: [], percent: 100 });
}

async function expectIntactDownload({ root, compute }: Pick<Site, 'root' | 'compute'>, { snapshot, path }: Shelved) {
  await compute.download(snapshot, join(root, 'download'));
  expect((await readFile(join(root, 'download'))).equals(await readFile(path))).toBe(true);
}

/** Waits until the host has recorded a download of the snapshot that matches `fields`. */
async function expectRecorded({ client }: Member, { snapshot }: Shelved, fields: object): Promise<void> {
  await expect
    .poll(() => client.call(listFetches, {}))
    .toContainEqual(expect.objectContaining({ image: snapshot, ...fields }));
}

function slowBecause(reason: string): object {
  return { slowUnshelve: expect.objectContaining({ cause: 'snapshot', reason: expect.stringContaining(reason) }) };
}

async function countSeederBytes({ seeder }: Site): Promise<number> {
  const metrics = await seeder.member().client.call(showMetrics);
  return Number(/^quarry_watch_read_bytes_total (\d+)$/m.exec(metrics)?.[1] ?? 0);
}

describeWithOpenStack('a snapshot that exceeds a limit', () => {
  test('stays intact in Glance, costs the seeder at most one read, and reports the reason', async () => {
    const { site, shelve } = await startSite();
    const cluster = randomBytes(CLUSTER_BYTES);
    const cases = [
      { name: 'large', bytes: randomBytes(17 * 2 ** 20), maxReads: 0, reason: 'larger than the maximum of 16.0 MiB' },
      { name: 'fragmented', bytes: repeat(64, () => cluster), maxReads: 1, reason: 'more than 32 separate runs' },
    ];
    for (const { name, bytes, maxReads, reason } of cases) {
      const bytesBefore = await countSeederBytes(site);
      const shelved = await shelve(name, bytes);
      const explain = ['explain', shelved.instance, '--data', site.shelving.directory];
      await until(async () => (await runQuarry(explain)).out.includes('IMAGE_TOO_LARGE'));

      await expect(prefetch(site, site.node, shelved)).rejects.toThrow(reason);
      const readBytes = await countSeederBytes(site);
      expect(readBytes - bytesBefore).toBeLessThanOrEqual(maxReads * (await readFile(shelved.path)).length);

      await expectIntactDownload(site, shelved);
      await expectRecorded(site.node, shelved, { whyNotShared: expect.stringContaining(TOO_LARGE) });
      await site.unshelve(shelved, DISK_BYTES);
      await expectRecorded(site.node, shelved, slowBecause(reason));
      expect(await countSeederBytes(site)).toBe(readBytes);
    }

    // Only the virtual disk is too fragmented, so the file is still shared.
    const sparse = await shelve(
      'sparse',
      repeat(32, () => Buffer.concat([randomBytes(CLUSTER_BYTES)], 2 * CLUSTER_BYTES)),
    );
    await hasSigned(site.shelving, [sparse.snapshot]);
    await site.unshelve(sparse, DISK_BYTES);
    await expectRecorded(site.node, sparse, slowBecause('33 extents, but at most 32 are allowed'));

    // This snapshot fits the format, but its chunk digests do not fit in one host's memory limit.
    vi.stubEnv('QUARRY_TEST_MEMORY_BYTES', '1');
    onTestFinished(() => void vi.unstubAllEnvs());
    const small = await site.startCompute('small', join(site.root, 'small'));
    const usual = await shelve('usual', randomBytes(2 ** 21));
    await hasSigned(site.shelving, [usual.snapshot]);
    const { nodes } = await prefetch(site, small.node, usual);
    expect(nodes).toMatchObject([{ reason: expect.stringContaining('Raise MemoryHigh') }]);
    await expectIntactDownload({ ...site, ...small }, usual);
    await expectRecorded(small.node, usual, { whyNotShared: expect.stringContaining(TOO_LARGE) });
    const disk = await small.compute.unshelveDisk({ ...usual, diskBytes: DISK_BYTES });
    await runToEnd(['qemu-img', 'compare', disk.path, usual.path]);
    await expectRecorded(small.node, usual, slowBecause('Raise MemoryHigh'));
  });
});
