// One host shelves an instance that was created from a compressed image, and another host unshelves it.
import { join } from 'node:path';
import {
  awaitListed,
  createCluster,
  hasSigned,
  startGatewayNode,
  startGlanceSeeder,
  until,
  type Cluster,
  type GatewayNode,
  type Member,
  type SeederOptions,
} from '@quarry/rig';
import { createGlanceClient, readAccessLog, readsOfImageData, startCloud, type Cloud } from '@quarry/rig/openstack';
import type { DownloadSummary } from '@quarry/summaries';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';
import { listImages, showStatus } from '../../packages/daemon/src/control/control-api.ts';
import { showPins } from '../../packages/daemon/src/features/pins/api.ts';
import { listFetches } from '../../packages/daemon/src/features/explain/index.ts';
import { describeWithOpenStack } from '../openstack/describe-with-openstack.ts';
import { encodeImage } from '../oracle/disk-files.ts';
import { MIB } from '../oracle/model.ts';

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

/** Creates a compressed base image and its snapshot. Images with different `pattern` values share no chunks. */
async function encodeImages(pattern: number, scratch: string) {
  const installed = { offset: 0, bytes: BASE_IMAGE_BYTES, pattern };
  const change = { offset: UNCHANGED_BYTES, bytes: CHANGED_BYTES, pattern: pattern + 1 };
  return {
    baseImage: await encodeImage({ sizeMib: 16, extents: [installed] }, 'compressed', scratch),
    snapshot: await encodeImage({ sizeMib: 64, extents: [installed, change] }, 'qcow2', scratch),
  };
}

function expectFromHost(sources: DownloadSummary['bytesBySource'] | undefined, bytes: number): void {
  expect(sources?.peer, JSON.stringify(sources)).toBeGreaterThanOrEqual(bytes - PROBE_BYTES);
  expect(sources?.seeder, JSON.stringify(sources)).toBeLessThanOrEqual(DATA_BYTES - bytes + PROBE_BYTES);
}

describeWithOpenStack('a shelved snapshot', () => {
  let services: Cluster;
  let cloud: Cloud;
  let files: Record<Visibility, Awaited<ReturnType<typeof encodeImages>>>;
  /** Snapshot contents, keyed both by snapshot ID and by base image ID. */
  const snapshots = new Map<string, Buffer>();

  beforeAll(async () => {
    services = await createCluster();
    cloud = await startCloud({ dir: services.root });
    const scratch = join(services.root, 'scratch');
    files = { public: await encodeImages(2, scratch), private: await encodeImages(4, scratch) };
  });
  afterAll(async () => {
    await cloud?.stop();
    await services?.stop();
  });

  const presentBytes = async ({ client }: Member): Promise<number> =>
    (await client.call(showStatus)).cache.presentBytes;
  const download = async ({ url }: GatewayNode, id: string): Promise<Buffer> => {
    const response = await fetch(`${url}/v2/images/${id}/file`, { headers: { 'x-auth-token': cloud.alice.token } });
    return Buffer.from(await response.arrayBuffer());
  };
  const readsOfGlance = async (id: string): Promise<number> =>
    readsOfImageData(await readAccessLog(cloud.glance), id).length;

  async function openCluster(seederOptions: SeederOptions = {}, hostFlags: readonly string[] = []) {
    const cluster = await createCluster();
    onTestFinished(() => cluster.stop());
    // A second replica could reach the other host before it unshelves. Replication is tested in `shelved-pins.test.ts`.
    const flags = ['--shelved-replicas', '1', ...(seederOptions.flags ?? [])];
    const seeder = await startGlanceSeeder(cluster, cloud.glance.url, {
      token: cloud.nova.token,
      ...seederOptions,
      flags,
    });
    const start = (name: string): Promise<GatewayNode> =>
      startGatewayNode(cluster, name, cloud.glance.url, [...seeder.joining, ...hostFlags]);
    const [shelving, other] = await Promise.all([start('shelving'), start('other')]);
    const hosts = { shelving, other };
    const meet = async (): Promise<void> => {
      for (const { client } of Object.values(hosts))
        await until(async () => (await client.call(showStatus)).members === 3);
    };
    await meet();

    return {
      seeder,
      hosts,
      /**
       * Creates a base image and downloads it on the shelving host, which therefore caches only the compressed form.
       */
      boot: async (visibility: Visibility): Promise<string> => {
        const owner = visibility === 'public' ? cloud.nova : cloud.alice;
        const { baseImage: bytes, snapshot } = files[visibility];
        const record = { name: 'linux', diskFormat: 'qcow2', bytes, more: { visibility } } as const;
        const { id } = await cloud.as(owner).createImage(record);
        snapshots.set(id, snapshot);
        await seeder.seed(id, { getsRawImage: true });
        await download(hosts.shelving, id);
        return id;
      },
      /** Resolves to the snapshot's ID once the shelving host has stored its offer. */
      shelve: async (base: string): Promise<string> => {
        const snapshot = snapshots.get(base) as Buffer;
        const more = { base_image_ref: base, visibility: 'private' };
        const upload = { name: 'web-shelved', diskFormat: 'qcow2', bytes: snapshot, more } as const;
        const created = await createGlanceClient(hosts.shelving.url, cloud.alice.token).createImage(upload);
        expect(created).toMatchObject({ status: 'active', size: snapshot.length });
        snapshots.set(created.id, snapshot);
        await awaitListed(hosts.shelving, [created.id]);
        return created.id;
      },
      /** Downloads the snapshot on the other host, verifies every byte, and resolves to the byte count per source. */
      unshelve: async (id: string) => {
        expect((await download(hosts.other, id)).equals(snapshots.get(id) as Buffer)).toBe(true);
        const find = async () => (await hosts.other.client.call(listFetches, {})).find((each) => each.image === id);
        await expect.poll(find).toBeDefined();
        return (await find())?.bytesBySource;
      },
      /** Restarts the shelving host, which must already be stopped. */
      restartShelving: async (): Promise<void> => {
        hosts.shelving = await start('shelving');
        await meet();
      },
      statusOf: async ({ directory }: Member): Promise<string> =>
        (await cluster.run('status', '--data', directory)).out.replaceAll(/\s+/g, ' '),
    };
  }

  test('is served by its host, which caches only the changed blocks unless the base image is private', async () => {
    const { seeder, hosts, boot, shelve, unshelve } = await openCluster();
    const shelveNew = async (visibility: Visibility) => {
      const base = await boot(visibility);
      const id = await shelve(base);
      await hasSigned(hosts.shelving, [id]);
      // Measure the replica rather than the whole cache, which also starts to fetch the base image at this point.
      const findReplica = async () =>
        (await hosts.shelving.client.call(showPins)).pins.find(
          ({ image, wantedBytes }) => image === id && wantedBytes > 0,
        );
      await expect.poll(findReplica).toBeDefined();
      return { base, id, cachedBytes: (await findReplica())?.wantedBytes };
    };
    const { base, id, cachedBytes } = await shelveNew('public');
    expect(cachedBytes).toBeLessThanOrEqual(1.1 * CHANGED_BYTES);

    await createGlanceClient(hosts.other.url, cloud.nova.token).delete(base);
    for (const { client } of [seeder.member(), hosts.shelving])
      await until(async () => !(await client.call(listImages, {})).some((listed) => listed.image === base));
    await unshelve(id);
    await until(() => seeder.hasRawImage(id));
    const before = await presentBytes(seeder.member());
    await seeder.seed(id, { getsRawImage: true });
    expect(await presentBytes(seeder.member())).toBe(before);
    expect(await readsOfGlance(id)).toBe(0);

    const selfContained = await shelveNew('private');
    expect(selfContained.cachedBytes).toBeGreaterThanOrEqual(DATA_BYTES);
    expectFromHost(await unshelve(selfContained.id), DATA_BYTES);
    expect(await readsOfGlance(selfContained.id)).toBe(0);
    expect(await seeder.countSigned()).toEqual({ offered: 2, adopted: 0, chunked: 0 });
  });

  test.for([
    ['the host offers the snapshot first', 0],
    ['the seeder reads the snapshot from Glance first', 1],
  ] as const)(
    'serves the snapshot from its restarted host after a shelve while the seeder was down: %s',
    async ([, reads]) => {
      const { seeder, hosts, boot, shelve, unshelve, restartShelving } = await openCluster();
      const base = await boot('public');
      await seeder.kill('SIGTERM');
      const id = await shelve(base);
      await hosts.shelving.kill('SIGTERM');
      await seeder.start();
      if (reads > 0) await seeder.seed(id, { getsRawImage: false });
      await restartShelving();
      await hasSigned(hosts.shelving, [id]);

      expectFromHost(await unshelve(id), CHANGED_BYTES);
      expect(await readsOfGlance(id)).toBe(reads);
    },
  );

  test('falls back to Glance while no seeder is running, and reports the reason in "quarry status"', async () => {
    const { seeder, hosts, boot, shelve, unshelve, statusOf } = await openCluster();
    const base = await boot('public');
    await seeder.kill('SIGTERM');
    await until(async () => (await hosts.other.client.call(showStatus)).members === 2);
    const id = await shelve(base);
    await unshelve(id);
    expect(await readsOfGlance(id)).toBe(1);
    expect(await statusOf(hosts.other)).toContain(`no seeder has signed image ${id} (no seeder is connected)`);
  });

  test('falls back to Glance while the seeder is frozen, and reports the reason in "quarry status"', async () => {
    const { seeder, hosts, boot, shelve, unshelve, statusOf } = await openCluster({}, ['--gateway-stall', '10s']);
    const base = await boot('public');
    const { process: frozen } = seeder.member();
    frozen.signal('SIGSTOP');
    onTestFinished(() => void frozen.signal('SIGCONT'));
    const id = await shelve(base);
    await unshelve(id);
    expect(await readsOfGlance(id)).toBe(1);
    // A seeder that stays unresponsive for long enough is dropped from the cluster, so either reason is possible.
    const reason = '(seeder \\S+ not responding|no seeder is connected)';
    expect(await statusOf(hosts.other)).toMatch(new RegExp(`no seeder has signed image ${id} \\(${reason}`));
    frozen.signal('SIGCONT');
    await hasSigned(hosts.shelving, [id]);
  });

  test('falls back to Glance if the seeder may not read the snapshot, and reports the reason in "quarry status"', async () => {
    const { seeder, hosts, boot, shelve, unshelve, statusOf } = await openCluster({ token: cloud.bob.token });
    const id = await shelve(await boot('public'));
    await unshelve(id);
    expect(await readsOfGlance(id)).toBe(1);
    const reason = "seeder \\S+ Glance hides this image from the seeder's account";
    expect(await statusOf(hosts.other)).toMatch(new RegExp(`no seeder has signed image ${id} \\(${reason}`));
    expect(await statusOf(seeder.member())).toContain(`image ${id} is not visible to this seeder's Glance account`);
  });
});
