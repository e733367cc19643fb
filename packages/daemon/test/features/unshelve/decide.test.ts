import { writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { domain, imageRef } from '@quarry/content';
import type { GlanceImage } from '@quarry/gateway';
import fc from 'fast-check';
import { expect, onTestFinished, test } from 'vitest';
import {
  chooseSources,
  findBaseObstacle,
  findObstacle,
  isStale,
  maxDiskBytesOf,
} from '../../../src/features/unshelve/decide.ts';
import type { NovaInstance } from '../../../src/features/unshelve/nova-api.ts';
import { FROM_DAEMON, FROM_ORIGINAL, ZEROS } from '../../../src/features/unshelve/placer/placer.ts';
import { refuseStaleDisk } from '../../../src/features/unshelve/refuse-stale-disk.ts';
import { createNovaHost, instance } from './nova-host.ts';

const snapshot: GlanceImage = {
  ref: imageRef('7f2f0b1c-5d41-4f5c-9a51-0d9a6a9d1b2e'),
  domain: domain('project:p1'),
  baseImage: imageRef('99999999-8888-7777-6666-555555555555'),
  instance,
  name: 'web-1-shelved',
  tags: [],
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
] as const)('only the state in Nova decides about a disk: %s', ([, changes, isPrepared, isLeftOver]) => {
  const displayed = { ...unshelving, ...changes };
  for (const name of ['web-shelved', 'any name'])
    expect(findObstacle({ ...snapshot, name }, displayed) === undefined).toBe(isPrepared);
  expect(isStale(instance, displayed, { snapshot: snapshot.ref, instance })).toBe(isLeftOver);
  expect(isStale(instance, displayed, { snapshot: snapshot.ref }) === true).toBe(isPrepared);
});

test('the guest view of a shelved instance becomes no base file, unlike that of another snapshot', () => {
  expect(findBaseObstacle(snapshot)).toContain('shelved instance');
  expect(findBaseObstacle({ ...snapshot, name: 'backup' })).toBeUndefined();
});

test('an instance that Nova does not show is left alone', () => {
  expect(findObstacle(snapshot, undefined)).toContain('not unshelving');
  expect(isStale(instance, undefined, { snapshot: snapshot.ref, instance })).toBeUndefined();
});

test('no disk is prepared from a signed or huge snapshot, or from another format', () => {
  expect(findObstacle({ ...snapshot, isSigned: true }, unshelving)).toContain('signature');
  expect(findObstacle({ ...snapshot, diskFormat: 'raw' }, unshelving)).toContain('not qcow2');
  expect(findObstacle({ ...snapshot, imageBytes: 2 ** 37 }, unshelving)).toContain('64 GiB');
});

test('the flavor limits the size of a snapshot, unless it has no size', () => {
  const limits = [20, undefined, 0].map((flavorGiB) => maxDiskBytesOf({ flavorGiB }));
  expect(limits).toEqual([20 * 2 ** 30, 2 ** 30, Number.MAX_SAFE_INTEGER]);
});

test('a chunk comes from the original image exactly if that has its digest', () => {
  const kinds = fc.array(fc.nat(12), { maxLength: 40 });
  // All digests begin with the same word, so that they collide in the table.
  const digestsOf = (list: readonly number[]): Buffer =>
    Buffer.concat(list.map((kind) => Buffer.alloc(32).fill(kind, 4)));
  fc.assert(
    fc.property(kinds, kinds, (chunks, clusters) => {
      const sources = chooseSources(digestsOf(chunks), digestsOf(clusters));
      expect(sources).toHaveLength(chunks.length);
      for (const [i, kind] of chunks.entries())
        if (kind === 0 || !clusters.includes(kind)) expect(sources[i]).toBe(kind === 0 ? ZEROS : FROM_DAEMON);
        else expect(clusters[(sources[i] ?? 0) - FROM_ORIGINAL]).toBe(kind);
    }),
  );
});

test('without the placer, an unshelve is stopped only if Nova would start an old disk', async () => {
  const host = await createNovaHost();
  onTestFinished(() => host.remove());
  const check = (image = snapshot): Promise<undefined> => refuseStaleDisk(image, host.nova.instancesPath);
  await host.spawn();
  await check();
  await writeFile(host.disk, 'old');
  await expect(check()).rejects.toMatchObject({ code: 'DAEMON_STALE_DISK' });
  const shelved = async (): Promise<NovaInstance> => ({ ...unshelving, vmState: 'shelved' });
  await expect(refuseStaleDisk(snapshot, host.nova.instancesPath, shelved)).rejects.toThrow('has left a disk');
  await check({ ...snapshot, name: 'backup' });
  await check({ ...snapshot, createdAtMs: Date.UTC(2020) });
  await writeFile(join(dirname(host.disk), 'console.log'), '');
  await check();
  const request = (displayed: NovaInstance) =>
    refuseStaleDisk(snapshot, host.nova.instancesPath, async () => displayed);
  await expect(request(unshelving)).rejects.toMatchObject({ code: 'DAEMON_STALE_DISK' });
  await request({ ...unshelving, vmState: 'active' });
});
