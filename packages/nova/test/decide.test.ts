import { createHash } from 'node:crypto';
import { writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { dedupScope, imageRef } from '@quarry/content';
import type { GlanceImage } from '@quarry/gateway';
import { expect, onTestFinished, test } from 'vitest';
import { findBaseObstacle, findObstacle, isStale } from '../src/prepare/decide.ts';
import { maxDiskBytesOf } from '../src/unshelve-obstacle.ts';
import type { NovaInstance } from '../src/nova-api.ts';
import { refuseStaleDisk } from '../src/prepare/refuse-stale-disk.ts';
import { createNovaHost, instance } from './support/nova-host.ts';

const snapshot: GlanceImage = {
  ref: imageRef('7f2f0b1c-5d41-4f5c-9a51-0d9a6a9d1b2e'),
  dedupScope: dedupScope('project:p1'),
  baseImage: imageRef('99999999-8888-7777-6666-555555555555'),
  instance,
  name: 'web-1-shelved',
  imageBytes: 262_144,
  hash: { algorithm: 'sha512', value: 'ab'.repeat(64) },
  diskFormat: 'qcow2',
  isSigned: false,
};

const unshelving: NovaInstance = {
  vmState: 'shelved_offloaded',
  taskState: 'spawning',
  image: snapshot.ref,
  flavorGiB: 20,
  project: 'p1',
  hostId: createHash('sha224').update('p1c1').digest('hex'),
};

test.for([
  ['an unshelve', {}, true, true],
  ['an unshelve from another snapshot', { image: 'other' }, false, false],
  ['an instance that is still offloaded', { taskState: undefined, image: 'other' }, false, true],
  ['a rebuild', { vmState: 'active', taskState: 'rebuild_spawning' }, false, false],
  ['an evacuation', { vmState: 'error', taskState: 'rebuild_spawning' }, false, false],
  ['a new instance', { vmState: 'building' }, false, false],
  ['a resize', { vmState: 'active', taskState: 'resize_finish' }, false, false],
  ['an instance that is shelved but not offloaded', { vmState: 'shelved', taskState: undefined }, false, undefined],
  ['an instance in a cell that is down', { vmState: undefined, taskState: undefined }, false, false],
] as const)(
  'prepares a disk or treats one as stale based only on the instance state in Nova: %s',
  ([, changes, isPrepared, isLeftOver]) => {
    const displayed = { ...unshelving, ...changes };
    for (const name of ['web-shelved', 'any name'])
      expect(findObstacle({ ...snapshot, name }, displayed, 'c1') === undefined).toBe(isPrepared);
    expect(isStale(instance, displayed, { snapshot: snapshot.ref, instance })).toBe(isLeftOver);
    expect(isStale(instance, displayed, { snapshot: snapshot.ref }) === true).toBe(isPrepared);
  },
);

test('refuses to provide only a base file for a shelve snapshot, but allows it for other snapshots', () => {
  expect(findBaseObstacle(snapshot)).toContain('shelved instance');
  expect(findBaseObstacle({ ...snapshot, name: 'backup' })).toBeUndefined();
});

test('does not prepare a disk for an instance that Nova is unshelving on another host', () => {
  expect(findObstacle(snapshot, unshelving, 'c2')).toContain('a host other than "c2"');
  expect(findObstacle(snapshot, { ...unshelving, hostId: '' }, 'c1')).toContain('a host other than');
});

test('neither prepares a disk nor treats one as stale if Nova does not return the instance', () => {
  expect(findObstacle(snapshot, undefined, 'c1')).toContain('not unshelving');
  expect(isStale(instance, undefined, { snapshot: snapshot.ref, instance })).toBeUndefined();
});

test('does not prepare a disk from a snapshot that has a Glance signature or is not a disk image', () => {
  expect(findObstacle({ ...snapshot, isSigned: true }, unshelving, 'c1')).toContain('signature');
  expect(findObstacle({ ...snapshot, diskFormat: 'iso' }, unshelving, 'c1')).toContain('format is iso');
});

test("limits the snapshot size to the flavor's root disk, unless that size is 0", () => {
  const limits = [20, undefined, 0].map((flavorGiB) => maxDiskBytesOf({ flavorGiB }));
  expect(limits).toEqual([20 * 2 ** 30, 2 ** 30, Number.MAX_SAFE_INTEGER]);
});

test('without the disk writer, refuses an unshelve only if Nova would boot a stale disk', async () => {
  const host = await createNovaHost();
  onTestFinished(() => host.remove());
  const check = (image = snapshot): Promise<undefined> => refuseStaleDisk(image, host.nova.instancesPath);
  await host.spawn();
  await check();
  await writeFile(host.disk, 'old');
  await expect(check()).rejects.toMatchObject({ code: 'NOVA_STALE_DISK' });
  const shelved = async (): Promise<NovaInstance> => ({ ...unshelving, vmState: 'shelved' });
  await expect(refuseStaleDisk(snapshot, host.nova.instancesPath, shelved)).rejects.toThrow('left a stale disk');
  await check({ ...snapshot, name: 'backup' });
  await check({ ...snapshot, createdAtMs: Date.UTC(2020) });
  await writeFile(join(dirname(host.disk), 'console.log'), '');
  await check();
  const request = (displayed: NovaInstance) =>
    refuseStaleDisk(snapshot, host.nova.instancesPath, async () => displayed);
  await expect(request(unshelving)).rejects.toMatchObject({ code: 'NOVA_STALE_DISK' });
  await request({ ...unshelving, vmState: 'active' });
});
