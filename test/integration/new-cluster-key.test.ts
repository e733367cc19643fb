// Tests recovery from a compromised seeder that forged base files and is then reinstalled. Uses real daemons, a real
// Glance and Nova's own code.
import { randomBytes } from 'node:crypto';
import { copyFile, rm, writeFile } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { rawImageRef, imageKeyOf, imageRef, type ImageRecord } from '@quarry/content';
import { ingestImage } from '@quarry/image';
import { generateClusterKey, loadClusterKey, loadIdentity } from '@quarry/network';
import { basePathOf, hasSigned, until, type Cluster, type Seeder } from '@quarry/rig';
import {
  asFileSystem,
  changeDisk,
  createRawDisk,
  readAccessLog,
  readsOfImageData,
  startSite,
} from '@quarry/rig/openstack';
import type { PublishOptions, SiteHost, SiteImage } from '@quarry/rig/openstack';
import { systemRandom } from '@quarry/runtime';
import { createDiskCache } from '@quarry/cache';
import type { HealthSummary } from '@quarry/summaries';
import { expect, test } from 'vitest';
import { streamOf } from '../../packages/image/test/support/streams.ts';
import { createTestNode } from '../../packages/image/test/support/test-node.ts';
import { describeWithOpenStack } from '../openstack/describe-with-openstack.ts';
import { countPrepared } from './support/site-steps.ts';

const MIB = 2 ** 20;
const DISK_BYTES = 4 * MIB;

const newDisk = (): Buffer => Buffer.concat([asFileSystem(randomBytes(2 * MIB + 512))], DISK_BYTES);

/** Signs forged data as the raw image of each given image, as an attacker who controls the seeder could. */
async function forgeRawImages({ keyFile }: Cluster, seeder: Seeder, images: readonly string[]): Promise<void> {
  await seeder.kill('SIGTERM');
  const node = createTestNode();
  const disk = await createDiskCache(node, { directory: join(seeder.directory, 'cache'), reserveBytes: 0 });
  const own = await loadIdentity(join(seeder.directory, 'identity.key'), systemRandom);
  const signer = { ...own, authority: await loadClusterKey(keyFile) };
  for (const image of images) {
    const [record] = (await disk.images.findRecords(imageRef(image))) as [ImageRecord];
    const rawImage = { ref: rawImageRef(record.ref), rawImageOf: imageKeyOf(record), dedupScope: record.dedupScope };
    await disk.images.removeRecords(rawImage.ref);
    const deps = { ...node, cache: disk.packs, catalog: disk.images, signer };
    await ingestImage(deps, { ...rawImage, bytes: streamOf(newDisk()) });
  }
  await disk.close();
  await seeder.start();
}

async function joinAgain(cluster: Cluster, { directory }: SiteHost, seeder: Seeder): Promise<void> {
  const shown = await cluster.run('join', '--show', '--socket', seeder.member().process.socket);
  const token = shown.out.trim().replace('quarry join ', '');
  const places = ['--config', `${directory}.toml`, '--data', directory];
  expect(await cluster.run('join', token, '--force', '--no-start', ...places)).toMatchObject({ code: 0 });
}

/** Returns the exit code of `doctor --verify`, and one line for each of its findings about base files. */
async function verify(host: SiteHost) {
  const { code, out } = await host.run('doctor', '--quick', '--verify', '--json');
  const findings = (JSON.parse(out) as HealthSummary).findings.filter(({ check }) => check === 'base file contents');
  return { code, lines: findings.map(({ level, message }) => `${level}: ${message}`).sort() };
}

describeWithOpenStack('cluster key rotation', () => {
  test('unshelves using only the second replica, and the doctor detects the forged base files', async () => {
    await using site = await startSite({ daemons: 'in-process' });
    const { cluster } = site;
    const publish = async (options: PublishOptions, bytes = newDisk()) =>
      site.publish(await createRawDisk(site.root, bytes), options);
    const old = await site.startSeeder();
    const baseDisk = newDisk();
    const images = {
      // The old seeder stores the base image's chunks in the pack of `retired`. The new seeder never creates that pack.
      retired: await publish({ format: 'raw' }, Buffer.concat([baseDisk, randomBytes(MIB)])),
      base: await publish({}, baseDisk),
      raw: await publish({ format: 'raw' }),
      ofProject: await publish({ visibility: 'shared' }),
      forged: await publish({ format: 'raw' }),
      forgedOfProject: await publish({ visibility: 'shared' }),
    };
    const { base, raw, ofProject, forged, forgedOfProject } = images;
    for (const { id } of Object.values(images)) await old.seed(id, { getsRawImage: true });
    await forgeRawImages(cluster, old, [forged.id, forgedOfProject.id]);

    const shelving = await site.startHost('shelving', { hasWriter: false });
    let keeping = await site.startHost('keeping', { hasWriter: false });
    const awaitBothReplicas = () => until(async () => (await keeping.countCompleteReplicas()) === 2);
    const snapshot = await site.shelve(shelving, await changeDisk(base.path, [3, 1]), base);
    // This snapshot shares no packs with other images, so its manifest stays the same under the new key.
    const rewritten = await site.shelve(shelving, await createRawDisk(site.root, newDisk()), base, { format: 'raw' });
    await awaitBothReplicas();
    let compute = await site.startHost('compute');
    const baseOf = ({ id }: SiteImage): string => basePathOf(compute.instances, id);
    const victim = basename(dirname(await site.boot(compute, forged)));
    for (const image of [raw, ofProject, forgedOfProject]) await site.boot(compute, image);

    // Replace the cluster key. One host then rejoins with a token, and the other certifies itself with the new key.
    await old.kill('SIGTERM');
    await Promise.all([shelving.stop(), keeping.stop(), compute.stop()]);
    await rm(old.directory, { recursive: true });
    await writeFile(cluster.keyFile, generateClusterKey(systemRandom));
    const earlierRequests = (await readAccessLog(site.glance)).length;
    const seeder = await site.startSeeder();
    await seeder.seed(base.id, { getsRawImage: true });
    await joinAgain(cluster, keeping, seeder);
    keeping = await site.startHost('keeping', { hasWriter: false });
    compute = await site.startHost('compute');
    await hasSigned(keeping.node(), [snapshot.id]);
    await until(() => seeder.hasRawImage(raw.id));
    await awaitBothReplicas();

    await site.unshelve(compute, snapshot);
    await expect.poll(() => countPrepared(compute.node())).toBe(1);

    expect(await verify(compute)).toEqual({
      code: 2,
      lines: [
        `error: ${baseOf(forged)} differs from the signed image ${forged.id}. Instances that use it: ${victim}`,
        'ok: verified 4 of 6 files against the signed image',
        expect.stringMatching(`^warning: could not check ${baseOf(forgedOfProject)} .* is corrupt or incomplete`),
      ],
    });
    for (const image of [forged, forgedOfProject]) {
      await rm(baseOf(image));
      await site.boot(compute, image);
    }
    // With `force_raw_images = false`, Nova uses the file from Glance as the base file without converting it.
    await rm(baseOf(ofProject));
    await copyFile(ofProject.path, baseOf(ofProject));
    expect((await verify(compute)).lines).toEqual(['ok: verified 6 of 6 files against the signed image']);

    // Only images for which no host had the authentic file were read from the Glance store, and each only once.
    const log = (await readAccessLog(site.glance)).slice(earlierRequests);
    const countReads = ({ id }: SiteImage): number => readsOfImageData(log, id).length;
    expect([base, ofProject, forged, forgedOfProject].map(countReads)).toEqual([1, 1, 1, 1]);
    expect([snapshot, rewritten, raw, images.retired].map(countReads)).toEqual([0, 0, 0, 0]);
    expect(await seeder.countSigned()).toMatchObject({ offered: 3, chunked: 3 });
  });
});
