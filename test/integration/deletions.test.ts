// Images deleted from a real Glance must disappear from all hosts, while images that Glance merely hides must be
// retained.
import { randomBytes, randomUUID } from 'node:crypto';
import { mkdtemp, readdir, readFile, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { imageRef } from '@quarry/content';
import { createGlanceOrigin } from '@quarry/origin';
import {
  awaitListed,
  createCluster,
  hasSigned,
  startGatewayNode,
  startGlanceSeeder,
  until,
  type Member,
} from '@quarry/rig';
import { createGlanceClient, startCloud, type Cloud } from '@quarry/rig/openstack';
import { systemClock } from '@quarry/runtime';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';
import { listImages, listNow, showStatus } from '@quarry/daemon';
import { describeWithOpenStack } from '../openstack/describe-with-openstack.ts';

const MIB = 2 ** 20;

const idsOn = async ({ client }: Member): Promise<string[]> =>
  (await client.call(listImages)).map(({ image }) => image);

/** Returns true if any file in the host's data directory contains the last 64 bytes of `bytes`. */
async function isOnDisk({ directory }: Member, bytes: Buffer): Promise<boolean> {
  for (const entry of await readdir(directory, { recursive: true, withFileTypes: true })) {
    const content = entry.isFile() && (await readFile(join(entry.parentPath, entry.name)).catch(() => undefined));
    if (content && content.includes(bytes.subarray(-64))) return true;
  }
  return false;
}

describeWithOpenStack('deletions in a real Glance', () => {
  let dir: string;
  let cloud: Cloud;
  beforeAll(async () => {
    dir = await mkdtemp(join(tmpdir(), 'quarry-deletions-'));
    const policy = join(dir, 'policy.yaml');
    await writeFile(policy, `"get_image": "not 'embargoed':%(name)s"\n`);
    const glanceConfig = `[oslo_policy]\npolicy_file = ${policy}\n`;
    cloud = await startCloud({ dir, glanceConfig });
  });
  afterAll(async () => {
    await cloud?.stop();
    await rm(dir, { recursive: true, force: true });
  });

  test('distinguishes a deleted image from a hidden one with any account', async () => {
    const alice = cloud.as(cloud.alice);
    const create = async () => (await alice.createImage({ name: 'a', diskFormat: 'raw', bytes: randomBytes(9) })).id;
    const embargoed = await create();
    const renamed = await fetch(`${cloud.glance.url}/v2/images/${embargoed}`, {
      method: 'PATCH',
      headers: { 'x-auth-token': cloud.alice.token, 'content-type': 'application/openstack-images-v2.1-json-patch' },
      body: JSON.stringify([{ op: 'replace', path: '/name', value: 'embargoed' }]),
    });
    expect(await renamed.json()).toMatchObject({ name: 'embargoed' });
    const [kept, deactivated, deleted] = [await create(), await create(), await create()];
    await cloud.as(cloud.nova).deactivate(deactivated);
    await alice.delete(deleted);
    const kindsFor = async (token: string): Promise<string[]> => {
      const glance = createGlanceOrigin({ clock: systemClock, token: async () => token }, { url: cloud.glance.url });
      const request = async (id: string) => (await glance.presenceOf(imageRef(id))).kind;
      onTestFinished(() => glance.close());
      return await Promise.all([kept, deactivated, deleted, randomUUID(), embargoed].map(request));
    };
    expect(await kindsFor(cloud.nova.token)).toEqual(['present', 'locked', 'deleted', 'absent', 'hidden']);
    expect(await kindsFor(cloud.bob.token)).toEqual(['hidden', 'hidden', 'absent', 'absent', 'hidden']);
    await expect(kindsFor('expired')).rejects.toMatchObject({ code: 'ORIGIN_UNAUTHORIZED' });
  });

  test("suspends the watcher's deletions when the seeder loses its role, but not when a user deletes many images", async () => {
    const [own, tokenFile] = [await createCluster({ daemons: 'in-process' }), join(dir, 'admin-token')];
    onTestFinished(() => own.stop());
    const alice = cloud.as(cloud.alice);
    const create = async () => (await alice.createImage({ name: 'a', diskFormat: 'raw', bytes: randomBytes(9) })).id;
    const origin = ['--origin', 'glance', '--origin-url', cloud.glance.url, '--origin-token-file', tokenFile];
    await writeFile(tokenFile, cloud.nova.token, { mode: 0o600 });
    const ids: string[] = [];
    for (let count = 0; count < 16; count += 1) ids.push(await create());
    const seeder = await own.startSeeder([], [...origin, '--watch', '1h']);
    const { skipped } = (await seeder.client.call(listNow)).counts;

    for (const id of ids.slice(0, 12)) await alice.delete(id);
    const summary = await seeder.client.call(listNow);
    expect([summary.suspended, summary.counts.skipped]).toEqual([undefined, skipped - 12]);
    await writeFile(tokenFile, cloud.bob.token);
    await seeder.kill('SIGTERM');
    const demoted = await own.startSeeder([], [...origin, '--watch', '1h']);
    const { suspended, counts } = await demoted.client.call(listNow);
    expect([suspended?.reason, counts.skipped]).toEqual([expect.stringContaining('lost its role'), skipped - 12]);
  });

  test.for([
    ['signed by the seeder', 'nova'],
    ['that the seeder is not allowed to read', 'bob'],
  ] as const)('removes deleted snapshots %s from all hosts, including hosts that were down', async ([, account], t) => {
    const cluster = await createCluster({ daemons: 'in-process' });
    t.onTestFinished(() => cluster.stop());
    const flags = ['--watch', '1h', '--raw-images', 'false'];
    const seeder = await startGlanceSeeder(cluster, cloud.glance.url, { token: cloud[account].token, flags });
    const startHost = (name: string) => startGatewayNode(cluster, name, cloud.glance.url, seeder.joining);
    let [uploader, other] = await Promise.all([startHost('uploader'), startHost('other')]);
    await until(async () => (await uploader.client.call(showStatus)).members >= 3);
    const common = randomBytes(MIB);
    const shelve = async () => {
      const bytes = Buffer.concat([common, randomBytes(MIB)]);
      const gateway = createGlanceClient(uploader.url, cloud.alice.token);
      const { id } = await gateway.createImage({ name: 'shelved', diskFormat: 'raw', bytes });
      await awaitListed(uploader, [id]);
      expect(await isOnDisk(uploader, bytes)).toBe(true);
      return { id, bytes };
    };
    const [unshelved, missed, kept] = [await shelve(), await shelve(), await shelve()];
    if (account === 'nova') await hasSigned(uploader, [unshelved.id, missed.id, kept.id]);
    const untilDeleted = async ({ id, bytes }: typeof kept): Promise<void> => {
      // A host keeps offering a deleted upload for a minute. Skipping much more would let periodic checks find the deletion.
      let skips = 15;
      for (const host of [uploader, other, seeder.member()])
        await until(async () => {
          if (!(await idsOn(host)).includes(id)) return !(await isOnDisk(host, bytes));
          if (skips-- > 0) cluster.skip(5_000);
          await systemClock.sleep(100);
          return false;
        });
    };
    for (const { id, bytes } of [unshelved, missed]) {
      const headers = { 'x-auth-token': cloud.alice.token };
      const response = await fetch(`${other.url}/v2/images/${id}/file`, { headers });
      expect(Buffer.from(await response.arrayBuffer()).equals(bytes)).toBe(true);
    }

    await createGlanceClient(other.url, cloud.alice.token).delete(unshelved.id);
    await untilDeleted(unshelved);

    await seeder.kill('SIGTERM');
    const unseen = await shelve();
    await Promise.all([uploader, other].map((host) => host.kill('SIGTERM')));
    for (const { id } of [missed, unseen]) await cloud.as(cloud.alice).delete(id);
    await seeder.start();
    [uploader, other] = await Promise.all([startHost('uploader'), startHost('other')]);
    for (const image of [missed, unseen]) await untilDeleted(image);
    expect([await idsOn(uploader), await isOnDisk(uploader, kept.bytes)]).toEqual([[kept.id], true]);
    if (account === 'bob') return;

    // A reactivated image is signed again, even though its tombstone is valid for a day.
    await cloud.as(cloud.nova).deactivate(kept.id);
    await seeder.member().client.call(listNow);
    await untilDeleted(kept);
    await cloud.as(cloud.nova).reactivate(kept.id);
    await seeder.member().client.call(listNow);
    for (const host of [uploader, other, uploader]) {
      const response = await fetch(`${host.url}/v2/images/${kept.id}/file`, {
        headers: { 'x-auth-token': cloud.alice.token },
      });
      expect(kept.bytes.equals(await response.bytes())).toBe(true);
    }
    for (const host of [other, uploader]) await hasSigned(host, [kept.id]);
  });
});
