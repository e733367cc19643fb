// Tests real daemons with a real Glance backed by Ceph RBD. Set QUARRY_STORES=file,rbd,s3,swift to select other stores.
import { randomBytes } from 'node:crypto';
import { createCluster, startGatewayNode, until } from '@quarry/rig';
import { createLifecycle } from '@quarry/runtime';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';
import { showStatus } from '../../packages/daemon/src/control/control-api.ts';
import { showPins } from '../../packages/daemon/src/features/pins/api.ts';
import { describeWith } from '../setup/describe-with.ts';
import { packagesOf, startStore, type Store } from '../stores/start-store.ts';
import { awaitStage, download, MIB, openStoreSite, statusOf, type Image } from '../stores/store-site.ts';

const IMAGE_MIB = 32;
const PUBLIC = { visibility: 'public' };
const NOTHING = { sent: 0, read: 0 };
const ONE_COPY = { sent: IMAGE_MIB, read: IMAGE_MIB };

/** Creates a raw disk of random data with a partition table signature. */
function makeDisk(mib = IMAGE_MIB): Buffer {
  const disk = randomBytes(mib * MIB).fill(0, 0, 65_536);
  disk.writeUInt16BE(0x55aa, 510);
  return disk;
}

/** Returns a copy of the image in which `mib` MiB are overwritten, in eight evenly spaced ranges. */
function change({ bytes }: Image, mib: number): Buffer {
  const copy = Buffer.from(bytes);
  for (let run = 0; run < 8; run += 1) randomBytes((mib * MIB) / 8).copy(copy, (run * bytes.length) / 8 + MIB);
  return copy;
}

function snapshotOf({ id }: Image): Record<string, string> {
  return { name: 'vm-shelved', image_type: 'snapshot', base_image_ref: id };
}

for (const kind of (process.env.QUARRY_STORES ?? 'rbd').split(','))
  describeWith(packagesOf(kind), `Glance with the ${kind} store`, () => {
    const hasRanges = kind === 'file';
    const lifecycle = createLifecycle();
    let store: Store;

    beforeAll(async () => {
      store = await startStore(kind, lifecycle);
    });
    afterAll(() => lifecycle.close());

    test('stores an upload that comes straight from the gateway', async () => {
      const site = await openStoreSite(store);
      const cluster = await createCluster();
      onTestFinished(() => cluster.stop());
      const image = await site.upload(makeDisk(), {}, await startGatewayNode(cluster, 'host', store.glance.url));
      const response = await fetch(`${store.glance.url}/v2/images/${image.id}/file`);
      expect(image.bytes.equals(Buffer.from(await response.arrayBuffer()))).toBe(true);
    });

    test("reads a base image once and its snapshots not at all, even if the seeder's cache is full", async () => {
      const site = await openStoreSite(store);
      const base = await site.upload(makeDisk(), PUBLIC);
      const seeder = await site.startSeeder(`--cache-size=${IMAGE_MIB + 12}MiB`);
      const [first, second] = await site.startHosts(seeder);
      await download([first, second], base);
      expect(Math.round(site.meter.sentBytes / MIB)).toBe(IMAGE_MIB);

      const day = await site.measure(async () => {
        const snapshots: Image[] = [];
        while (snapshots.length < 3) snapshots.push(await site.upload(change(base, 8), snapshotOf(base), first));
        for (const snapshot of snapshots) await awaitStage(seeder, 'seeded', snapshot);
        await until(async () => {
          const { pins } = await seeder.client.call(showPins, {});
          return pins.filter(({ state }) => state === 'complete').length === 2 * snapshots.length;
        });
        for (const snapshot of snapshots) {
          await download([first, second], snapshot);
          expect(await statusOf(`${second.url}/v2/images/${snapshot.id}`, { method: 'DELETE' })).toBe(204);
        }
      });
      expect(day).toEqual(NOTHING);
    });

    test("reads a sparse raw image once, although its zeros would not fit in the seeder's cache", async () => {
      const site = await openStoreSite(store);
      const hosts = await site.startHosts(await site.startSeeder('--cache-size=24MiB'));
      const sparse = Buffer.concat([makeDisk(4)], IMAGE_MIB * MIB);
      expect(await site.measure(async () => download(hosts, await site.upload(sparse, PUBLIC)))).toEqual(ONE_COPY);
    });

    test('chunks a base image before its snapshots when a seeder first starts', async () => {
      const site = await openStoreSite(store);
      const base = await site.upload(makeDisk(16), PUBLIC);
      const images = [base];
      for (const owner of ['p1', 'p2']) images.push(await site.upload(change(base, 1), { ...snapshotOf(base), owner }));
      const seeder = await site.startSeeder('--shelved-replicas=0'); // otherwise it waits for a replica host
      for (const image of images) await awaitStage(seeder, 'seeded', image);
      expect((await seeder.client.call(showStatus)).cache.presentBytes / MIB).toBeLessThanOrEqual(16 + 3);
    });

    test("rereads only the data lost when the seeder's connection to Glance breaks", async () => {
      const site = await openStoreSite(store);
      const seeder = await site.startSeeder();
      const hosts = await site.startHosts(seeder);
      for (const breaksMib of [[24], [4, 4]]) {
        site.meter.breaksAfterBytes = breaksMib.map((mib) => mib * MIB);
        const { sent } = await site.measure(async () => {
          const image = await site.upload(makeDisk(), PUBLIC); // both hosts wait for the seeder's read
          await download(hosts, image);
          await awaitStage(seeder, 'seeded', image);
        });
        expect(site.meter.breaksAfterBytes, 'every break must have happened').toEqual([]);
        const lostMib = hasRanges ? 0 : breaksMib.reduce((sum, mib) => sum + mib);
        expect(sent, `connection breaks after ${breaksMib.join(' and ')} MiB`).toBeLessThanOrEqual(
          IMAGE_MIB + lostMib + 2,
        );
      }
    });

    test('reads an image once for a host whose seeder has died, plus the data lost to a broken connection', async () => {
      const site = await openStoreSite(store);
      const signed = await site.upload(makeDisk(), PUBLIC);
      const seeder = await site.startSeeder();
      const [host] = await site.startHosts(seeder);
      await awaitStage(seeder, 'seeded', signed);
      const headers = { range: `bytes=${MIB}-${MIB}` }; // makes the host fetch the manifest
      expect(await statusOf(`${host.url}/v2/images/${signed.id}/file`, { headers })).toBe(206);
      await seeder.kill();
      // Slow down the store, because reading a real image takes longer than a download's timeouts.
      site.meter.bytesPerSecond = 4 * MIB;
      expect((await site.measure(() => download([host], signed))).sent).toBeLessThanOrEqual(1.1 * IMAGE_MIB);

      const unsigned = await site.upload(makeDisk(8));
      site.meter.bytesPerSecond = Infinity;
      site.meter.breaksAfterBytes = [6 * MIB];
      expect((await site.measure(() => download([host], unsigned))).sent).toBeLessThanOrEqual(8 + 6 + 1);
    });

    // Nova's snapshots of Ceph-backed disks have no hash.
    if (kind === 'rbd')
      test('reads an image without a hash only for the hosts that download it', async () => {
        const site = await openStoreSite(store);
        const image = await site.register(await site.upload(makeDisk(8)), { image_type: 'snapshot' });
        const used = await site.measure(async () => {
          const seeder = await site.startSeeder();
          const hosts = await site.startHosts(seeder);
          await awaitStage(seeder, 'skipped', image);
          await download(hosts, image);
        });
        expect(used).toEqual({ sent: 2 * 8, read: 2 * 8 });
      });
  });
