// One host shelves an instance that was created from a compressed image, and another host unshelves it.
import { readFile, rm } from 'node:fs/promises';
import { listFetches, listImages, showPins, showStatus } from '@quarry/daemon';
import { awaitListed, hasSigned, until, type Member, type SeederOptions } from '@quarry/rig';
import { asFileSystem, changeDisk, compressibleBytes, createDisk, createGlanceClient } from '@quarry/rig/openstack';
import { startSite, type KeystoneSite, type SiteHost, type SiteImage } from '@quarry/rig/openstack';
import type { DownloadSummary } from '@quarry/summaries';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';
import { describeWithOpenStack } from '../openstack/describe-with-openstack.ts';

const MIB = 2 ** 20;
const BASE_IMAGE_BYTES = 8 * MIB;
const UNCHANGED_BYTES = 6 * MIB;
const CHANGED_BYTES = 4 * MIB;
const DATA_BYTES = UNCHANGED_BYTES + CHANGED_BYTES;
/**
 * On a busy machine, the tracker probes the seeder to compare it with a slow host, so the seeder may send a segment or
 * two.
 */
const PROBE_BYTES = MIB;

type Visibility = 'public' | 'private';

function expectFromHost(sources: DownloadSummary['bytesBySource'] | undefined, bytes: number): void {
  expect(sources?.peer, JSON.stringify(sources)).toBeGreaterThanOrEqual(bytes - PROBE_BYTES);
  expect(sources?.seeder, JSON.stringify(sources)).toBeLessThanOrEqual(DATA_BYTES - bytes + PROBE_BYTES);
}

describeWithOpenStack('a shelved snapshot', () => {
  let site: KeystoneSite;
  beforeAll(async () => {
    site = await startSite({ daemons: 'in-process', hasKeystone: true });
  });
  afterAll(() => site?.stop());

  const presentBytes = async ({ client }: Member): Promise<number> =>
    (await client.call(showStatus)).cache.presentBytes;
  const download = async (host: SiteHost, { id }: SiteImage): Promise<Buffer> => {
    const headers = { 'x-auth-token': site.tenant.token };
    return Buffer.from(await (await fetch(`${host.node().url}/v2/images/${id}/file`, { headers })).arrayBuffer());
  };
  const readsOfGlance = async (image: SiteImage): Promise<number> => (await site.listStoreReads(image)).length;
  const statusOf = async ({ directory }: { readonly directory: string }): Promise<string> =>
    (await site.cluster.run('status', '--data', directory)).out.replaceAll(/\s+/g, ' ');

  /** Starts a seeder and two hosts, which are removed when the test finishes. */
  async function startDaemons(seederOptions: SeederOptions = {}, flags: readonly string[] = []) {
    // A second replica could reach the other host before it unshelves. Replication is tested in `shelved-pins.test.ts`.
    const seeder = await site.startSeeder({ ...seederOptions, flags: ['--shelved-replicas', '1'] });
    const start = (name: string) => site.startHost(name, { hasWriter: false, flags });
    const [shelving, other] = await Promise.all([start('shelving'), start('other')]);
    onTestFinished(async () => {
      await Promise.all([shelving.stop(), other.stop()]);
      await seeder.member().process.stop();
      for (const { directory } of [seeder, shelving, other]) await rm(directory, { recursive: true });
    });
    const meet = async (): Promise<void> => {
      for (const host of [shelving, other])
        await until(async () => (await host.node().client.call(showStatus)).members === 3);
    };
    await meet();

    return {
      seeder,
      shelving,
      other,
      meet,
      /**
       * Creates a base image and downloads it on the shelving host, which therefore caches only the compressed form.
       */
      boot: async (visibility: Visibility): Promise<SiteImage> => {
        const disk = await createDisk(site.root, 16 * MIB, [0, asFileSystem(compressibleBytes(BASE_IMAGE_BYTES))]);
        const as = visibility === 'public' ? site.cloud.nova : site.tenant;
        const base = await site.publish(disk, { format: 'compressed', visibility, as });
        await seeder.seed(base.id, { getsRawImage: true });
        await download(shelving, base);
        return base;
      },
      /** Resolves once the shelving host has stored its offer. */
      shelve: async (base: SiteImage): Promise<SiteImage> => {
        const disk = await changeDisk(base.path, [UNCHANGED_BYTES / MIB, CHANGED_BYTES / MIB]);
        const snapshot = await site.shelve(shelving, disk, base);
        expect(await site.cloud.as(site.tenant).getImage(snapshot.id)).toMatchObject({
          status: 'active',
          size: snapshot.imageBytes,
        });
        await awaitListed(shelving.node(), [snapshot.id]);
        return snapshot;
      },
      /** Downloads the snapshot on the other host, verifies every byte, and resolves to the byte count per source. */
      unshelve: async (snapshot: SiteImage) => {
        expect((await download(other, snapshot)).equals(await readFile(snapshot.path))).toBe(true);
        const find = async () =>
          (await other.node().client.call(listFetches, {})).find(({ image }) => image === snapshot.id);
        await expect.poll(find).toBeDefined();
        return (await find())?.bytesBySource;
      },
    };
  }

  test('is served by its host, which caches only the changed blocks unless the base image is private', async () => {
    const { seeder, shelving, other, boot, shelve, unshelve } = await startDaemons();
    const shelveNew = async (visibility: Visibility) => {
      const base = await boot(visibility);
      const snapshot = await shelve(base);
      await hasSigned(shelving.node(), [snapshot.id]);
      // Measure the replica rather than the whole cache, which also starts to fetch the base image at this point.
      const findReplica = async () =>
        (await shelving.node().client.call(showPins)).pins.find(
          ({ image, wantedBytes }) => image === snapshot.id && wantedBytes > 0,
        );
      await expect.poll(findReplica).toBeDefined();
      return { base, snapshot, cachedBytes: (await findReplica())?.wantedBytes };
    };
    const { base, snapshot, cachedBytes } = await shelveNew('public');
    expect(cachedBytes).toBeLessThanOrEqual(1.1 * CHANGED_BYTES);

    await createGlanceClient(other.node().url, site.cloud.nova.token).delete(base.id);
    for (const { client } of [seeder.member(), shelving.node()])
      await until(async () => !(await client.call(listImages, {})).some((listed) => listed.image === base.id));
    await unshelve(snapshot);
    await until(() => seeder.hasRawImage(snapshot.id));
    const before = await presentBytes(seeder.member());
    await seeder.seed(snapshot.id, { getsRawImage: true });
    expect(await presentBytes(seeder.member())).toBe(before);
    expect(await readsOfGlance(snapshot)).toBe(0);

    const selfContained = await shelveNew('private');
    expect(selfContained.cachedBytes).toBeGreaterThanOrEqual(DATA_BYTES);
    expectFromHost(await unshelve(selfContained.snapshot), DATA_BYTES);
    expect(await readsOfGlance(selfContained.snapshot)).toBe(0);
    expect(await seeder.countSigned()).toEqual({ offered: 2, adopted: 0, chunked: 0 });
  });

  test.for([
    ['the host offers the snapshot first', 0],
    ['the seeder reads the snapshot from Glance first', 1],
  ] as const)(
    'serves the snapshot from its restarted host after a shelve while the seeder was down: %s',
    async ([, reads]) => {
      const { seeder, shelving, meet, boot, shelve, unshelve } = await startDaemons();
      const base = await boot('public');
      await seeder.kill('SIGTERM');
      const snapshot = await shelve(base);
      await shelving.node().kill('SIGTERM');
      await seeder.start();
      if (reads > 0) await seeder.seed(snapshot.id, { getsRawImage: false });
      await shelving.start();
      await meet();
      await hasSigned(shelving.node(), [snapshot.id]);

      expectFromHost(await unshelve(snapshot), CHANGED_BYTES);
      expect(await readsOfGlance(snapshot)).toBe(reads);
    },
  );

  test('falls back to Glance while no seeder is running, and reports the reason in "quarry status"', async () => {
    const { seeder, other, boot, shelve, unshelve } = await startDaemons();
    const base = await boot('public');
    await seeder.kill('SIGTERM');
    await until(async () => (await other.node().client.call(showStatus)).members === 2);
    const snapshot = await shelve(base);
    await unshelve(snapshot);
    expect(await readsOfGlance(snapshot)).toBe(1);
    expect(await statusOf(other)).toContain(`no seeder has signed image ${snapshot.id} (no seeder is connected)`);
  });

  test('falls back to Glance while the seeder is frozen, and reports the reason in "quarry status"', async () => {
    const { seeder, shelving, other, boot, shelve, unshelve } = await startDaemons(
      { launch: { hasOwnProcess: true } },
      ['--gateway-stall', '10s'],
    );
    const base = await boot('public');
    const { process: frozen } = seeder.member();
    frozen.signal('SIGSTOP');
    onTestFinished(() => void frozen.signal('SIGCONT'));
    const snapshot = await shelve(base);
    await unshelve(snapshot);
    expect(await readsOfGlance(snapshot)).toBe(1);
    // A seeder that stays unresponsive for long enough is dropped from the cluster, so either reason is possible.
    const reason = '(seeder \\S+ not responding|no seeder is connected)';
    expect(await statusOf(other)).toMatch(new RegExp(`no seeder has signed image ${snapshot.id} \\(${reason}`));
    frozen.signal('SIGCONT');
    await hasSigned(shelving.node(), [snapshot.id]);
  });

  test('falls back to Glance if the seeder may not read the snapshot, and reports the reason in "quarry status"', async () => {
    const { seeder, other, boot, shelve, unshelve } = await startDaemons({ token: site.cloud.bob.token });
    const snapshot = await shelve(await boot('public'));
    await unshelve(snapshot);
    expect(await readsOfGlance(snapshot)).toBe(1);
    const reason = "seeder \\S+ Glance hides this image from the seeder's account";
    expect(await statusOf(other)).toMatch(new RegExp(`no seeder has signed image ${snapshot.id} \\(${reason}`));
    expect(await statusOf(seeder.member())).toContain(
      `image ${snapshot.id} is not visible to this seeder's Glance account`,
    );
  });
});
