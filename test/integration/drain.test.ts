// Tests `quarry drain` with real daemons. The seeder's replication loop moves the replicas, and the command only waits
// for it.
import { evictPacks, showStatus } from '@quarry/daemon';
import { startSmallSite, until, type NamedNode } from '@quarry/rig';
import { afterAll, beforeAll, expect, test } from 'vitest';
import type { DrainSummary } from '../../packages/daemon/src/common/call-types.ts';
import { attemptOn, runOn, type Daemon } from './support/daemon-steps.ts';
import {
  addHost,
  findOnDisks,
  hasPinned,
  isConnected,
  shelve,
  upload,
  WITH_READ_LIMIT,
} from './support/marked-snapshots.ts';
import { startSmallGlance, type Site } from './support/small-glance.ts';

let site: Site;
let leaving: NamedNode;
let full: NamedNode;
let target: NamedNode;
let snapshot: string;

const drain = (daemon: Daemon, ...flags: string[]) => attemptOn(daemon, 'drain', ...flags);

beforeAll(async () => {
  site = await startSmallSite(await startSmallGlance([]), WITH_READ_LIMIT);
  leaving = await addHost(site, 'leaving');
  await site.join('full');
  full = await site.startNode('full', ['--pin-size', '1KiB']);
  await until(() => isConnected(site.seeder, full));
  await runOn(site.seeder, 'hosts', 'approve', 'leaving', 'full', '--yes');
  snapshot = await shelve(site.glance, leaving);
});

afterAll(() => site?.stop());

test('draining a seeder moves no data and finishes immediately', async () => {
  expect(await drain(site.seeder)).toMatchObject({ code: 0, out: "Drained. No images depend on this host's cache.\n" });
  await runOn(site.seeder, 'undrain');
});

test('drain fails and reports the snapshot, which stays on the host, if no other host has capacity', async () => {
  const { code, out, err } = await drain(leaving);
  expect(out).toMatch(new RegExp(`1 image will be stored only in Glance:\\n.*${snapshot}`));
  expect({ code, err }).toEqual({
    code: 4,
    err: expect.stringContaining('no other host can take over 1 shelved snapshot'),
  });
  expect(await hasPinned(leaving, snapshot)).toBe(true);
  expect(await findOnDisks(snapshot, [leaving, full])).toEqual(['leaving']);
});

test('a drained host moves the only replica to a host with capacity, and then deletes its own', async () => {
  const { client } = site.seeder;
  await client.call(evictPacks, { maxBytes: 0 });
  expect((await client.call(showStatus)).cache.presentBytes).toBe(0);
  target = await addHost(site, 'target');
  await runOn(site.seeder, 'hosts', 'approve', 'target', '--yes');
  // The seeder recomputes placement every few seconds, so its first response can predate the approval.
  await until(async () => (await drain(site.seeder, '--node', 'leaving')).code === 0);
  expect([await hasPinned(leaving, snapshot), await hasPinned(target, snapshot)]).toEqual([false, true]);
  await expect.poll(() => findOnDisks(snapshot, [leaving, full, target])).toEqual(['target']);
  expect((await client.call(showStatus)).cache.presentBytes).toBe(0);
});

test('drain waits for a snapshot that the host has just uploaded', async () => {
  const late = await upload(site.glance, leaving);
  const { code, out } = await drain(leaving, '--json');
  expect({ code, ...(JSON.parse(out) as DrainSummary) }).toMatchObject({ code: 0, stayingReplicas: [] });
  expect(await hasPinned(target, late)).toBe(true);
});

test('drain fails and reports that replicas cannot be moved if no seeder is running', async () => {
  await site.seeder.kill('SIGTERM');
  await until(async () => (await target.client.call(showStatus)).tracker?.isFallback !== false);
  const { code, out, err } = await drain(target);
  expect(out).toMatch(new RegExp(`2 images may be stored only in Glance:.*${snapshot}`, 's'));
  expect({ code, err }).toEqual({ code: 4, err: expect.stringContaining('no seeder is responding') });
});
