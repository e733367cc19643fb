// Tests recovery from a compromised seeder that forged base files and is then reinstalled. Uses real daemons, a real
// Glance and Nova's own code.
import { randomBytes, randomUUID } from 'node:crypto';
import { copyFile, mkdir, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { rawImageRef, imageKeyOf, imageRef, type ImageRecord } from '@quarry/content';
import { ingestImage } from '@quarry/image';
import { generateClusterKey, loadClusterKey, loadIdentity } from '@quarry/network';
import {
  createCluster,
  hasSigned,
  runToEnd,
  startGatewayNode,
  startGlanceSeeder,
  startWriter,
  until,
  type Cluster,
  type Member,
  type Seeder,
} from '@quarry/rig';
import { readAccessLog, readsOfImageData } from '@quarry/rig/openstack';
import { systemRandom } from '@quarry/runtime';
import { createDiskCache } from '@quarry/cache';
import type { HealthSummary } from '@quarry/summaries';
import { expect, test } from 'vitest';
import { showMetrics } from '../../packages/daemon/src/control/control-api.ts';
import { streamOf } from '../../packages/image/test/support/streams.ts';
import { createTestNode } from '../../packages/image/test/support/test-node.ts';
import { baseFilesOf } from '../../packages/nova/src/writer/instance-files.ts';
import { describeWithOpenStack } from '../openstack/describe-with-openstack.ts';
import { BOOT_SECTOR } from './support/lazy-host.ts';
import { writeRandom } from './support/unshelve-site.ts';
import { startOpenStack, stoppedLater } from './support/start-openstack.ts';

const MIB = 2 ** 20;
const DISK_BYTES = 4 * MIB;

const newDisk = (): Buffer => Buffer.concat([BOOT_SECTOR, randomBytes(2 * MIB)], DISK_BYTES);

async function readMetric({ client }: Member, name: string): Promise<number> {
  const lines = (await client.call(showMetrics)).split('\n');
  return Number(lines.find((line) => line.startsWith(`${name} `))?.split(' ')[1] ?? 0);
}

async function hasBothReplicas(host: Member): Promise<boolean> {
  const pins = await readMetric(host, 'quarry_pins{owner="shelve"}');
  return pins === 2 && (await readMetric(host, 'quarry_incomplete_pins{owner="shelve"}')) === 0;
}

/** Signs forged data as the raw image of each given image, as an attacker who controls the seeder could. */
async function forgeRawImages({ keyFile }: Cluster, seeder: Seeder, images: readonly string[]): Promise<void> {
  await seeder.kill();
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

async function joinAgain(cluster: Cluster, { directory }: Member, seeder: Seeder): Promise<void> {
  const shown = await cluster.run('join', '--show', '--socket', seeder.member().process.socket);
  const token = shown.out.trim().replace('quarry join ', '');
  const places = ['--config', `${directory}.toml`, '--data', directory];
  expect(await cluster.run('join', token, '--force', '--no-start', ...places)).toMatchObject({ code: 0 });
}

async function startSite() {
  const cluster = stoppedLater(await createCluster());
  const at = (name: string): string => join(cluster.root, name);
  const { glance, nova, api, identity, snapshots } = await startOpenStack(cluster.root);
  const baseDirectory = at('instances/_base');
  await mkdir(baseDirectory, { recursive: true });
  const writer = stoppedLater(
    await startWriter({ socket: at('writer'), instances: at('instances'), novaUrl: api.url }),
  );
  return {
    cluster,
    glance,
    at,
    snapshots,
    preparing: writer.nodeFlags,
    baseOf: (image: string): string => baseFilesOf({ baseDirectory }, image).base,
    novaOn: ({ url }: { url: string }) => nova.at(url, identity, { DEFAULT: { instances_path: at('instances') } }),
    startSeeder: () => startGlanceSeeder(cluster, glance.url, { token: identity.token }),
    startHost: (name: string, flags: readonly string[]) => startGatewayNode(cluster, name, glance.url, flags),
    async publish(name: string, diskFormat: 'raw' | 'qcow2', visibility: string, disk = newDisk()): Promise<string> {
      await writeFile(at('disk'), disk);
      await runToEnd(['qemu-img', 'convert', '-f', 'raw', '-O', diskFormat, at('disk'), at(name)]);
      return (await glance.createImage({ name, diskFormat, path: at(name), more: { visibility } })).id;
    },
    /** Returns the exit code of `doctor --verify`, and one line for each of its findings about base files. */
    async verify({ process: { socket } }: Member) {
      const { code, out } = await cluster.run('doctor', '--quick', '--verify', '--json', '--socket', socket);
      const findings = (JSON.parse(out) as HealthSummary).findings.filter(
        ({ check }) => check === 'base file contents',
      );
      return { code, lines: findings.map(({ level, message }) => `${level}: ${message}`).sort() };
    },
  };
}

describeWithOpenStack('cluster key rotation', () => {
  test('unshelves using only the second replica, and the doctor detects the forged base files', async () => {
    const site = await startSite();
    const { cluster, at, baseOf, novaOn, startHost } = site;
    const old = await site.startSeeder();
    const baseDisk = newDisk();
    const images = {
      // The old seeder stores the base image's chunks in the pack of `retired`. The new seeder never creates that pack.
      retired: await site.publish('retired', 'raw', 'community', Buffer.concat([baseDisk, randomBytes(MIB)])),
      base: await site.publish('base', 'qcow2', 'community', baseDisk),
      raw: await site.publish('raw', 'raw', 'community'),
      ofProject: await site.publish('of-project', 'qcow2', 'shared'),
      forged: await site.publish('forged', 'raw', 'community'),
      forgedOfProject: await site.publish('forged-of-project', 'qcow2', 'shared'),
    };
    const { base, raw, ofProject, forged, forgedOfProject } = images;
    for (const image of Object.values(images)) await old.seed(image, { getsRawImage: true });
    await forgeRawImages(cluster, old, [forged, forgedOfProject]);

    const shelving = await startHost('shelving', old.joining);
    let keeping = await startHost('keeping', old.joining);
    await copyFile(at('base'), at('snapshot'));
    await writeRandom(at('snapshot'), 3, 1);
    const instance = randomUUID();
    const upload = { path: at('snapshot'), base, instance, name: 'web-shelved', format: 'qcow2' } as const;
    const snapshot = await novaOn(shelving).shelve(upload);
    site.snapshots.set(instance, snapshot);
    // This snapshot shares no packs with other images, so its manifest stays the same under the new key.
    await writeFile(at('rewritten'), newDisk());
    const rewritten = await novaOn(shelving).shelve({
      ...upload,
      path: at('rewritten'),
      format: 'raw',
      instance: randomUUID(),
    });
    await until(() => hasBothReplicas(keeping));
    let compute = await startHost('compute', [...old.joining, ...site.preparing]);
    const victim = randomUUID();
    await novaOn(compute).spawnDisk({ instance: victim, image: forged });
    for (const image of [raw, ofProject, forgedOfProject])
      await novaOn(compute).spawnDisk({ instance: randomUUID(), image });

    // Replace the cluster key. One host then rejoins with a token, and the other certifies itself with the new key.
    await Promise.all([old.kill(), shelving.kill(), keeping.kill('SIGTERM'), compute.kill('SIGTERM')]);
    await rm(old.directory, { recursive: true });
    await writeFile(cluster.keyFile, generateClusterKey(systemRandom));
    const earlierRequests = (await readAccessLog(site.glance)).length;
    const seeder = await site.startSeeder();
    await seeder.seed(base, { getsRawImage: true });
    await joinAgain(cluster, keeping, seeder);
    keeping = await startHost('keeping', seeder.joining);
    compute = await startHost('compute', [...seeder.joining, ...site.preparing]);
    await hasSigned(keeping, [snapshot]);
    await until(() => seeder.hasRawImage(raw));
    await until(() => hasBothReplicas(keeping));

    const disk = await novaOn(compute).unshelveDisk({ instance, snapshot, base, diskBytes: DISK_BYTES });
    await runToEnd(['qemu-img', 'compare', '-f', 'qcow2', '-F', 'qcow2', disk.path, at('snapshot')]);
    expect(await readMetric(compute, 'quarry_unshelve_disks_total{result="prepared"}')).toBe(1);

    expect(await site.verify(compute)).toEqual({
      code: 2,
      lines: [
        `error: ${baseOf(forged)} differs from the signed image ${forged}. Instances that use it: ${victim}`,
        'ok: verified 4 of 6 files against the signed image',
        expect.stringMatching(`^warning: could not check ${baseOf(forgedOfProject)} .* is corrupt or incomplete`),
      ],
    });
    for (const image of [forged, forgedOfProject]) {
      await rm(baseOf(image));
      await novaOn(compute).spawnDisk({ instance: randomUUID(), image });
    }
    // With `force_raw_images = false`, Nova uses the file from Glance as the base file without converting it.
    await rm(baseOf(ofProject));
    await copyFile(at('of-project'), baseOf(ofProject));
    expect((await site.verify(compute)).lines).toEqual(['ok: verified 6 of 6 files against the signed image']);

    // Only images for which no host had the authentic file were read from the Glance store, and each only once.
    const log = (await readAccessLog(site.glance)).slice(earlierRequests);
    const countReads = (image: string): number => readsOfImageData(log, image).length;
    expect([base, ofProject, forged, forgedOfProject].map(countReads)).toEqual([1, 1, 1, 1]);
    expect([snapshot, rewritten, raw, images.retired].map(countReads)).toEqual([0, 0, 0, 0]);
    expect(await seeder.countSigned()).toMatchObject({ offered: 3, chunked: 3 });
  });
});
