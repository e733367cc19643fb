// Two real Glance APIs share a database, and each uploads to its own store, as at a central site and an edge site.
import { randomBytes, randomUUID } from 'node:crypto';
import { mkdir, realpath } from 'node:fs/promises';
import { join } from 'node:path';
import { createCluster, runInProcess, startGatewayNode, startGlanceSeeder, type Member } from '@quarry/rig';
import { readAccessLog, readsOfImageData, startGlance } from '@quarry/rig/openstack';
import type { HealthSummary } from '@quarry/summaries';
import { expect, onTestFinished, test } from 'vitest';
import { showStatus } from '../../packages/daemon/src/control/control-api.ts';
import { listNow, showWatch } from '../../packages/daemon/src/features/watch/api.ts';
import { describeWithGlance } from '../glance/describe-with-glance.ts';

const IMAGE_BYTES = 2 * 2 ** 20;
const STORES = ['central', 'edge', 'os_glance_staging_store', 'os_glance_tasks_store'];

async function siteFindings({ directory }: Member): Promise<HealthSummary['findings']> {
  const { out } = await runInProcess(['doctor', '--quick', '--json', '--data', directory]);
  return (JSON.parse(out) as HealthSummary).findings.filter(({ check }) => check === 'sites');
}

describeWithGlance('a cloud with an edge site', () => {
  test("one cluster per site reads only that site's store, and doctor warns about a host at the other site", async () => {
    const shared = await createCluster({ daemons: 'in-process' });
    const services: { stop(): Promise<void> }[] = [];
    onTestFinished(async () => {
      await Promise.all(services.map((service) => service.stop()));
      await shared.stop();
    });
    const root = await realpath(shared.root);
    for (const store of STORES) await mkdir(join(root, store));
    const startSite = async (store: string) => {
      const extraConfig = [
        '[DEFAULT]\nenabled_backends = central:file,edge:file',
        `[database]\nconnection = sqlite:///${root}/central-api/glance.sqlite`,
        `[glance_store]\ndefault_backend = ${store}`,
        ...STORES.map((name) => `[${name}]\nfilesystem_store_datadir = ${join(root, name)}`),
      ].join('\n');
      const glance = await startGlance({ dir: join(root, `${store}-api`), extraConfig, workers: 2 });
      const cluster = await createCluster({ daemons: 'in-process' });
      services.push(glance, cluster);
      const flags = ['--watch', '1h', '--watch-stores', store, '--single-group'];
      const seeder = await startGlanceSeeder(cluster, glance.url, { flags, token: 'token' });
      const bytes = randomBytes(IMAGE_BYTES);
      const create = (name: string, more: Readonly<Record<string, string>>) =>
        glance.createImage({ name, diskFormat: 'raw', bytes, more });
      const image = await create('linux', { visibility: 'community' });
      const snapshot = await create('web-shelved', { image_type: 'snapshot', instance_uuid: randomUUID() });
      const host = await startGatewayNode(cluster, 'host', `${glance.url}/`, seeder.joining);
      return { glance, cluster, seeder, host, image, snapshot, bytes };
    };
    const central = await startSite('central');
    const edge = await startSite('edge');
    const sentBy = async ({ glance }: typeof edge, { id }: { readonly id: string }): Promise<number> =>
      readsOfImageData(await readAccessLog(glance), id).reduce((sum, { responseBytes }) => sum + responseBytes, 0);

    for (const [own, other] of [
      [central, edge],
      [edge, central],
    ] as const) {
      const { client } = own.seeder.member();
      await client.call(listNow);
      await expect
        .poll(async () => (await client.call(showWatch, { limit: 0 })).counts)
        .toEqual({ seeded: 2, queued: 0, skipped: 2 });
      await expect
        .poll(async () => (await client.call(showStatus)).readiness)
        .toMatchObject({ snapshots: 1, readySnapshots: 1 });
      expect([await sentBy(own, other.image), await sentBy(own, other.snapshot)]).toEqual([0, 0]);
    }
    expect([...(await siteFindings(edge.host)), ...(await siteFindings(edge.seeder.member()))]).toEqual([]);

    // An image that only the other site has crosses the link once, when a host needs it.
    const response = await fetch(`${edge.host.url}/v2/images/${central.image.id}/file`, {
      headers: { 'x-auth-token': 'token' },
    });
    expect(central.bytes.equals(Buffer.from(await response.arrayBuffer()))).toBe(true);
    await expect.poll(async () => (await sentBy(edge, central.image)) / IMAGE_BYTES).toBeCloseTo(1, 1);

    const stray = await startGatewayNode(central.cluster, 'stray', edge.glance.url, central.seeder.joining);
    const warning = { level: 'warning', advice: expect.stringContaining('one cluster per site') };
    await expect.poll(() => siteFindings(stray)).toMatchObject([warning]);
  });
});
