// Tests that a host can finish downloading a private raw image after the image is deleted. The core components of real
// daemons run in this process and connect over loopback.
import { mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { buffer } from 'node:stream/consumers';
import { findRawImage, openImageFile } from '@quarry/download';
import { generateClusterKey } from '@quarry/network';
import { runInProcess, until } from '@quarry/rig';
import { createLifecycle, silentLogger as logger, systemClock, systemRandom } from '@quarry/runtime';
import { expect, onTestFinished, test } from 'vitest';
import { metricCatalog } from '../../packages/daemon/src/catalogs.ts';
import { createWarnings } from '../../packages/daemon/src/common/warnings.ts';
import { loadConfig } from '../../packages/daemon/src/load-config.ts';
import { openCluster } from '../../packages/daemon/src/node/open-cluster.ts';
import { openDisk } from '../../packages/daemon/src/node/open-disk.ts';
import { openImages } from '../../packages/daemon/src/node/open-images.ts';
import { openOperatorState } from '../../packages/daemon/src/operator/operator-state.ts';
import { publish, rawBytes, sourceKey } from '../../packages/daemon/test/support/raw-image-host.ts';

async function createCores() {
  const root = await mkdtemp(join(tmpdir(), 'quarry-kept-'));
  onTestFinished(() => rm(root, { recursive: true, force: true }));
  await writeFile(join(root, 'key'), generateClusterKey(systemRandom), { mode: 0o600 });
  const open = async (name: string, flags = {}) => {
    const lifecycle = createLifecycle();
    onTestFinished(() => lifecycle.close());
    const paths = { 'node.dataDirectory': join(root, name), 'network.clusterKeyFile': join(root, 'key') };
    const config = loadConfig({ flags: { ...paths, 'network.listen': ['/ip4/127.0.0.1/tcp/0'], ...flags } });
    const role = name === 'seeder' ? 'seeder' : 'node';
    const system = { clock: systemClock, random: systemRandom, logger, warnings: createWarnings({ logger }) };
    const base = { ...system, config, role } as const;
    const disk = await openDisk(base, { hostName: 'host' }, lifecycle);
    const operator = await openOperatorState({ ...base, ...disk.credentials, self: disk.self }, lifecycle);
    const cluster = await openCluster({ base, disk, operator, metricSpecs: metricCatalog }, lifecycle);
    const images = await openImages({ base, disk, operator, cluster }, lifecycle);
    await cluster.swarm.start();
    return { ...base, ...disk, ...cluster, ...images, close: () => lifecycle.close() };
  };
  return { root, open };
}

test('a host finishes downloading a deleted raw image after a seeder restart, while other hosts cannot find it', async () => {
  const { open } = await createCores();
  const openNode = (name: string) => open(name, { 'network.bootstrap': seeder.network.addresses() });
  let seeder = await open('seeder');
  await publish(seeder, 1, 'image');
  const rawImage = await publish(seeder, 1, 'rawImage');
  const image = { ...sourceKey(1), dedupScope: rawImage.record.dedupScope };
  let host = await openNode('host');
  const giveToken = (to: typeof host): typeof host => {
    seeder.swarm.handle({ mayDownload: async () => true });
    to.swarm.noteCaller(image.ref, { authToken: 'token' });
    return to;
  };
  expect((await findRawImage(giveToken(host), image, { searchMs: 60_000 }))?.manifest.id).toBe(rawImage.manifest.id);
  const first = host.pinLazyRawImage(rawImage.record);
  await until(() => first.isKept());

  await seeder.imageLifecycle.publishTombstone(image);
  await until(async () => (await Array.fromAsync(seeder.catalog.listRecords())).length === 0);
  await Promise.all([host.close(), seeder.close()]);
  seeder = await open('seeder');
  await seeder.cache.evict(0);
  expect(await findRawImage(giveToken(await openNode('other')), image, { searchMs: 0 })).toBeUndefined();

  host = await openNode('host');
  const second = host.pinLazyRawImage(rawImage.record);
  await until(() => second.isKept());
  const file = openImageFile(host, rawImage, { searchMs: 60_000 });
  const bytes = await buffer(file.read([{ from: 0, to: rawImage.manifest.imageBytes }]));
  await file.close();
  expect(bytes.equals(rawBytes(1))).toBe(true);
  second.release();
  await until(async () => seeder.cache.usage().cachedBytes === 0);
});

test('"quarry dependents" on a stopped seeder lists a host until that host releases its raw image', async () => {
  const { root, open } = await createCores();
  const findDependents = () => runInProcess(['dependents', '--data', join(root, 'seeder')]);
  let seeder = await open('seeder');
  const openHost = () => open('host', { 'network.bootstrap': seeder.network.addresses() });
  await publish(seeder, 1, 'image');
  const rawImage = await publish(seeder, 1, 'rawImage');
  let host = await openHost();
  const first = host.pinLazyRawImage(rawImage.record);
  await until(() => first.isKept());
  await Promise.all([host.close(), seeder.close()]);
  expect(await findDependents()).toMatchObject({ code: 6, err: expect.stringContaining(host.self.peer) });

  seeder = await open('seeder');
  host = await openHost();
  const second = host.pinLazyRawImage(rawImage.record);
  await until(() => second.isKept());
  second.release();
  await until(async () => (await seeder.cache.pins()).size === 0);
  await seeder.close();
  expect((await findDependents()).err).not.toContain(host.self.peer);
});
