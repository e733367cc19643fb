// Tests real daemons with a real Glance backed by Ceph RBD. Set QUARRY_STORES=file,rbd,s3,swift to select other stores.
import { randomBytes } from 'node:crypto';
import { listNow, showPins, showStatus } from '@quarry/daemon';
import { createCluster, findFreePort, startGatewayNode, startGlanceSeeder, until } from '@quarry/rig';
import type { Cluster, GatewayNode, Launch, Seeder } from '@quarry/rig';
import { createGlanceClient, startStore, type Store } from '@quarry/rig/openstack';
import { createLifecycle } from '@quarry/runtime';
import { afterAll, afterEach, beforeAll, beforeEach, expect, test } from 'vitest';
import { showWatch } from '../../packages/daemon/src/features/watch/api.ts';
import { describeWith } from '../setup/describe-with.ts';
import { packagesOf } from '../stores/packages-of.ts';
import { startMeter, type Meter } from '../stores/start-meter.ts';

type Fields = Readonly<Record<string, string>>;

interface Image {
  readonly id: string;
  readonly bytes: Buffer;
}

const MIB = 2 ** 20;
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

async function statusOf(url: string, request: RequestInit): Promise<number> {
  const response = await fetch(url, request);
  await response.arrayBuffer();
  return response.status;
}

/** Downloads the image on all hosts concurrently and asserts that each receives the correct data. */
async function download(hosts: readonly GatewayNode[], { id, bytes }: Image): Promise<void> {
  const downloadOn = async ({ url }: GatewayNode): Promise<void> => {
    const response = await fetch(`${url}/v2/images/${id}/file`);
    expect(
      bytes.equals(Buffer.from(await response.arrayBuffer())),
      `body of the HTTP ${response.status} response`,
    ).toBe(true);
  };
  await Promise.all(hosts.map(downloadOn));
}

async function awaitStage({ client }: Seeder, stage: 'seeded' | 'skipped', { id }: Image): Promise<void> {
  await client.call(listNow);
  await until(async () => {
    const { images } = await client.call(showWatch, { stage, limit: 100 });
    return images.some(({ ref }) => ref === id);
  });
}

let store: Store;
let cluster: Cluster;
let meter: Meter;
/** The images of the current test. */
const ids: string[] = [];

const urlOf = (id: string): string => `${store.glance.url}/v2/images/${id}`;

function startSeeder(flags: readonly string[] = [], launch: Launch = {}): Promise<Seeder> {
  return startGlanceSeeder(cluster, meter.url, { flags: ['--watch', '5s', '--min-free=0', ...flags], launch });
}

/** Starts two hosts and waits until they have discovered each other and the seeder. */
function startHosts({ joining }: Seeder): Promise<readonly [GatewayNode, GatewayNode]> {
  const start = async (name: string): Promise<GatewayNode> => {
    // A fixed address keeps the default timeouts, which determine when a host falls back to the Glance store.
    const address = `127.0.0.1:${await findFreePort()}`;
    const host = await startGatewayNode(cluster, name, meter.url, [...joining, '--min-free=0'], {}, address);
    await until(async () => (await host.client.call(showStatus)).members === 3);
    return host;
  };
  return Promise.all([start('first'), start('second')]);
}

async function create(url: string, fields: Fields, data: { readonly bytes?: Buffer } = {}): Promise<string> {
  const more = { owner: 'alpha', visibility: 'private', ...fields };
  const { id } = await createGlanceClient(url).createImage({ name: 'image', diskFormat: 'raw', more, ...data });
  ids.push(id);
  return id;
}

/** Uploads a raw-format image, directly to Glance or through a host's gateway. It is private by default. */
async function upload(bytes: Buffer, fields: Fields = {}, host?: GatewayNode): Promise<Image> {
  return { id: await create((host ?? store.glance).url, fields, { bytes }), bytes };
}

/** Creates a second image that points to the location of `image`. Glance does not compute a hash for it. */
async function register(image: Image, fields: Fields): Promise<Image> {
  const { direct_url: url } = (await (await fetch(urlOf(image.id))).json()) as { direct_url: string };
  const id = await create(store.glance.url, fields);
  const body = JSON.stringify([{ op: 'add', path: '/locations/-', value: { url, metadata: { store: 'main' } } }]);
  const headers = { 'content-type': 'application/openstack-images-v2.1-json-patch' };
  expect(await statusOf(urlOf(id), { method: 'PATCH', headers, body })).toBe(200);
  return { id, bytes: image.bytes };
}

/** Measures the MiB (rounded) that Glance `sent` and that were `read` from its store while `work` ran. */
async function measure(work: () => Promise<unknown>): Promise<{ readonly sent: number; readonly read: number }> {
  const readBytes = async (): Promise<number> => (await store.ceph?.sentBytes()) ?? meter.sentBytes;
  const [sentBefore, readBefore] = [meter.sentBytes, await readBytes()];
  await work();
  const read = Math.round(((await readBytes()) - readBefore) / MIB);
  return { sent: Math.round((meter.sentBytes - sentBefore) / MIB), read };
}

for (const kind of (process.env.QUARRY_STORES ?? 'rbd').split(','))
  describeWith(packagesOf(kind), `Glance with the ${kind} store`, () => {
    const hasRanges = kind === 'file';
    const lifecycle = createLifecycle();

    beforeAll(async () => {
      store = await startStore(kind, lifecycle);
    });
    afterAll(() => lifecycle.close());
    beforeEach(async () => {
      [cluster, meter] = await Promise.all([createCluster({ daemons: 'in-process' }), startMeter(store.glance.url)]);
    });
    afterEach(async () => {
      await cluster.stop();
      meter.close();
      // Retry on 409, because RBD refuses to delete an image until Glance has noticed that its reader disconnected.
      for (const id of ids.splice(0))
        await until(async () => (await statusOf(urlOf(id), { method: 'DELETE' })) !== 409);
    });

    test('stores an upload that comes straight from the gateway', async () => {
      const image = await upload(makeDisk(), {}, await startGatewayNode(cluster, 'host', store.glance.url));
      const response = await fetch(`${store.glance.url}/v2/images/${image.id}/file`);
      expect(image.bytes.equals(Buffer.from(await response.arrayBuffer()))).toBe(true);
    });

    test("reads a base image once and its snapshots not at all, even if the seeder's cache is full", async () => {
      const base = await upload(makeDisk(), PUBLIC);
      const seeder = await startSeeder([`--cache-size=${IMAGE_MIB + 12}MiB`]);
      const [first, second] = await startHosts(seeder);
      await download([first, second], base);
      expect(Math.round(meter.sentBytes / MIB)).toBe(IMAGE_MIB);

      const day = await measure(async () => {
        const snapshots: Image[] = [];
        while (snapshots.length < 3) snapshots.push(await upload(change(base, 8), snapshotOf(base), first));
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
      const hosts = await startHosts(await startSeeder(['--cache-size=24MiB']));
      const sparse = Buffer.concat([makeDisk(4)], IMAGE_MIB * MIB);
      expect(await measure(async () => download(hosts, await upload(sparse, PUBLIC)))).toEqual(ONE_COPY);
    });

    test('chunks a base image before its snapshots when a seeder first starts', async () => {
      const base = await upload(makeDisk(16), PUBLIC);
      const images = [base];
      for (const owner of ['p1', 'p2']) images.push(await upload(change(base, 1), { ...snapshotOf(base), owner }));
      const seeder = await startSeeder(['--shelved-replicas=0']); // otherwise it waits for a replica host
      for (const image of images) await awaitStage(seeder, 'seeded', image);
      expect((await seeder.client.call(showStatus)).cache.presentBytes / MIB).toBeLessThanOrEqual(16 + 3);
    });

    test("rereads only the data lost when the seeder's connection to Glance breaks", async () => {
      const seeder = await startSeeder();
      const hosts = await startHosts(seeder);
      for (const breaksMib of [[24], [4, 4]]) {
        meter.breaksAfterBytes = breaksMib.map((mib) => mib * MIB);
        const { sent } = await measure(async () => {
          const image = await upload(makeDisk(), PUBLIC); // both hosts wait for the seeder's read
          await download(hosts, image);
          await awaitStage(seeder, 'seeded', image);
        });
        expect(meter.breaksAfterBytes, 'every break must have happened').toEqual([]);
        const lostMib = hasRanges ? 0 : breaksMib.reduce((sum, mib) => sum + mib);
        expect(sent, `connection breaks after ${breaksMib.join(' and ')} MiB`).toBeLessThanOrEqual(
          IMAGE_MIB + lostMib + 2,
        );
      }
    });

    test('reads an image once for a host whose seeder has died, plus the data lost to a broken connection', async () => {
      const signed = await upload(makeDisk(), PUBLIC);
      const seeder = await startSeeder([], { hasOwnProcess: true });
      const [host] = await startHosts(seeder);
      await awaitStage(seeder, 'seeded', signed);
      const headers = { range: `bytes=${MIB}-${MIB}` }; // makes the host fetch the manifest
      expect(await statusOf(`${host.url}/v2/images/${signed.id}/file`, { headers })).toBe(206);
      await seeder.kill();
      // Slow down the store, because reading a real image takes longer than a download's timeouts.
      meter.bytesPerSecond = 4 * MIB;
      expect((await measure(() => download([host], signed))).sent).toBeLessThanOrEqual(1.1 * IMAGE_MIB);

      const unsigned = await upload(makeDisk(8));
      meter.bytesPerSecond = Infinity;
      meter.breaksAfterBytes = [6 * MIB];
      expect((await measure(() => download([host], unsigned))).sent).toBeLessThanOrEqual(8 + 6 + 1);
    });

    // Nova's snapshots of Ceph-backed disks have no hash.
    if (kind === 'rbd')
      test('reads an image without a hash only for the hosts that download it', async () => {
        const image = await register(await upload(makeDisk(8)), { image_type: 'snapshot' });
        const used = await measure(async () => {
          const seeder = await startSeeder();
          const hosts = await startHosts(seeder);
          await awaitStage(seeder, 'skipped', image);
          await download(hosts, image);
        });
        expect(used).toEqual({ sent: 2 * 8, read: 2 * 8 });
      });
  });
