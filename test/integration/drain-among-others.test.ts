// Tests the output of `quarry drain` while other hosts are also drained or are offline.
import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { hasSigned, startSmallSite, until, type NamedNode } from '@quarry/rig';
import { expect, onTestFinished, test } from 'vitest';
import { runOn, usesTracker } from './support/daemon-steps.ts';
import { addHost, isConnected, powerOff, shelve, upload, WITH_READ_LIMIT } from './support/marked-snapshots.ts';
import { startSmallGlance, type Site } from './support/small-glance.ts';

async function startTwoHosts() {
  const site = await startSmallSite(await startSmallGlance([]), WITH_READ_LIMIT);
  onTestFinished(() => site.stop());
  const [c1, c2] = await Promise.all([addHost(site, 'c1'), addHost(site, 'c2')]);
  await runOn(site.seeder, 'hosts', 'approve', 'c1', 'c2', '--yes');
  return { site, c1, c2 };
}

async function awaitReturn({ seeder }: Site, host: NamedNode): Promise<void> {
  await until(() => isConnected(seeder, host));
  await usesTracker(host, seeder.id);
}

test('drain reports an image whose only other replica is on another drained host', async () => {
  const { site, c1, c2 } = await startTwoHosts();
  const restartSeeder = async (whileOff?: () => Promise<void>): Promise<void> => {
    await site.seeder.kill('SIGTERM');
    await whileOff?.();
    await site.seeder.start(['--shelved-replicas', '0']);
    await Promise.all([c1, c2].map((host) => awaitReturn(site, host)));
  };
  await restartSeeder();
  const image = await upload(site.glance, c1);
  await hasSigned(c1, [image]);
  await runOn(site.seeder, 'prefetch', image, '--hosts', 'c1,c2');
  await restartSeeder(() => rm(join(site.seeder.directory, 'cache'), { recursive: true }));

  await until(async () => (await runOn(c1, 'drain', '--yes')).includes("No images depend on this host's cache"));
  expect(await runOn(c2, 'drain', '--yes')).toContain(image);
  expect(await runOn(c1, 'drain', '--yes')).toContain(image);
});

test('drain reports that a newly started seeder is waiting for offline hosts', async () => {
  const { site, c1, c2 } = await startTwoHosts();
  await shelve(site.glance, c1);
  await powerOff(c2, site.seeder);
  await site.seeder.kill('SIGTERM');
  await site.seeder.start();
  await awaitReturn(site, c1);

  expect(await runOn(c1, 'drain', '--yes', '--no-wait')).toContain('is waiting up to 10 minutes for offline hosts');
});
