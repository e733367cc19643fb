import { createCluster, findFreePort, until, type GatewayNode, type Member } from '@quarry/rig';
import { createGlanceClient } from '@quarry/rig/openstack';
import { expect, onTestFinished } from 'vitest';
import { showStatus } from '../../packages/daemon/src/control/control-api.ts';
import { showWatch } from '../../packages/daemon/src/features/watch/api.ts';
import { startMeter, type Meter } from './start-meter.ts';
import type { Store } from './start-store.ts';

export const MIB: number = 2 ** 20;

export interface Image {
  readonly id: string;
  readonly bytes: Buffer;
}

type Fields = Readonly<Record<string, string>>;

/** The daemons and images of one test, which are cleaned up when the test finishes. */
export interface StoreSite {
  readonly meter: Meter;
  startSeeder(...flags: string[]): Promise<Member>;
  /** Starts two hosts and waits until they have discovered each other and the seeder. */
  startHosts(seeder: Member): Promise<readonly [GatewayNode, GatewayNode]>;
  /**
   * Uploads a raw-format image, directly to Glance or through a host's gateway. It is private unless `fields` override
   * that.
   */
  upload(bytes: Buffer, fields?: Fields, host?: GatewayNode): Promise<Image>;
  /** Creates a second image that points to the location of `image`. Glance does not compute a hash for it. */
  register(image: Image, fields: Fields): Promise<Image>;
  /**
   * Measures the MiB (rounded) that Glance `sent` and that were `read` from Ceph while `work` ran. With the file store,
   * both values are the same.
   */
  measure(work: () => Promise<unknown>): Promise<{ readonly sent: number; readonly read: number }>;
}

export async function openStoreSite({ glance, ceph }: Store): Promise<StoreSite> {
  const cluster = await createCluster();
  const meter = await startMeter(glance.url);
  const ids: string[] = [];
  const urlOf = (id: string): string => `${glance.url}/v2/images/${id}`;
  onTestFinished(async () => {
    await cluster.stop();
    meter.close();
    // Retry on 409, because RBD refuses to delete an image until Glance has noticed that its reader disconnected.
    for (const id of ids) await until(async () => (await statusOf(urlOf(id), { method: 'DELETE' })) !== 409);
  });
  const create = async (url: string, fields: Fields, data: { readonly bytes?: Buffer }): Promise<string> => {
    const more = { owner: 'alpha', visibility: 'private', ...fields };
    const { id } = await createGlanceClient(url).createImage({ name: 'image', diskFormat: 'raw', more, ...data });
    ids.push(id);
    return id;
  };
  const readBytes = async (): Promise<number> => (await ceph?.sentBytes()) ?? meter.sentBytes;

  return {
    meter,
    startSeeder: (...flags) =>
      cluster.startSeeder([], ['--origin=glance', `--origin-url=${meter.url}`, '--watch=5s', '--min-free=0', ...flags]),
    startHosts(seeder) {
      // Unlike startGatewayNode, keep the default timeouts, which determine when a host falls back to the Glance store.
      const start = async (name: string): Promise<GatewayNode> => {
        const address = `127.0.0.1:${await findFreePort()}`;
        const flags = [`--bootstrap=${seeder.address}`, `--gateway=${address}`, `--glance=${meter.url}`];
        const host = await cluster.startNode(name, [...flags, '--min-free=0']);
        await until(async () => (await host.client.call(showStatus)).members === 3);
        return { ...host, url: `http://${address}` };
      };
      return Promise.all([start('first'), start('second')]);
    },
    async upload(bytes, fields = {}, host?) {
      return { id: await create((host ?? glance).url, fields, { bytes }), bytes };
    },
    async register(image, fields) {
      const { direct_url: url } = (await (await fetch(urlOf(image.id))).json()) as { direct_url: string };
      const id = await create(glance.url, fields, {});
      const body = JSON.stringify([{ op: 'add', path: '/locations/-', value: { url, metadata: { store: 'main' } } }]);
      const headers = { 'content-type': 'application/openstack-images-v2.1-json-patch' };
      expect(await statusOf(urlOf(id), { method: 'PATCH', headers, body })).toBe(200);
      return { id, bytes: image.bytes };
    },
    async measure(work) {
      const sentBefore = meter.sentBytes;
      const readBefore = await readBytes();
      await work();
      const read = Math.round(((await readBytes()) - readBefore) / MIB);
      return { sent: Math.round((meter.sentBytes - sentBefore) / MIB), read };
    },
  };
}

export async function statusOf(url: string, request: RequestInit): Promise<number> {
  const response = await fetch(url, request);
  await response.arrayBuffer();
  return response.status;
}

/** Downloads the image on all hosts concurrently and asserts that each receives the correct data. */
export async function download(hosts: readonly GatewayNode[], { id, bytes }: Image): Promise<void> {
  const downloadOn = async ({ url }: GatewayNode): Promise<void> => {
    const response = await fetch(`${url}/v2/images/${id}/file`);
    expect(
      bytes.equals(Buffer.from(await response.arrayBuffer())),
      `body of the HTTP ${response.status} response`,
    ).toBe(true);
  };
  await Promise.all(hosts.map(downloadOn));
}

export function awaitStage({ client }: Member, stage: 'seeded' | 'skipped', { id }: Image): Promise<void> {
  return until(async () => {
    const { images } = await client.call(showWatch, { stage, limit: 100 });
    return images.some(({ ref }) => ref === id);
  });
}
