// Tests the readiness that a seeder reports for a compressed snapshot, for snapshots it has not read, and when hosts
// are full.
import { execFile } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { mkdtempDisposable, readFile, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { listNow, showPins, startPrefetch } from '@quarry/daemon';
import { readMetric, startSmallSite, until } from '@quarry/rig';
import { summaryPaths, type DownloadSummary } from '@quarry/summaries';
import { expect, onTestFinished, test } from 'vitest';
import { query } from '../../packages/daemon/src/control/control-call.ts';
import { describeWith } from '../setup/describe-with.ts';
import { attemptOn, hasMembers, statusOf } from './support/daemon-steps.ts';
import { imageOfBytes, newImage, startSmallGlance, type GlanceImage, type Site } from './support/small-glance.ts';

const DISK_BYTES = 4 * 2 ** 20;

async function startWith(images: readonly GlanceImage[], ...flags: string[]): Promise<Site> {
  const site = await startSmallSite(await startSmallGlance(images), { daemons: 'in-process', seeder: { flags } });
  onTestFinished(() => site.stop());
  return site;
}

async function createCompressedSnapshot(): Promise<GlanceImage> {
  await using directory = await mkdtempDisposable(join(tmpdir(), 'quarry-readiness-'));
  const raw = join(directory.path, 'disk');
  // Only four bits of each byte are random, so that qemu-img can compress the clusters.
  await writeFile(
    raw,
    randomBytes(DISK_BYTES).map((byte) => byte & 0x0f),
  );
  await promisify(execFile)('qemu-img', ['convert', '-c', '-f', 'raw', '-O', 'qcow2', raw, `${raw}.qcow2`]);
  const fields = { name: 'web-shelved', created_at: new Date().toISOString() };
  return { ...imageOfBytes(await readFile(`${raw}.qcow2`), 'private'), fields };
}

describeWith(['qemu-utils', 'Landlock'], 'snapshot readiness', () => {
  test('counts a prefetched compressed snapshot as ready only while no host prepares disks', async () => {
    const snapshot = await createCompressedSnapshot();
    const { cluster, seeder } = await startWith(
      [snapshot],
      '--watch',
      '1m',
      '--shelved-replicas',
      '1',
      '--single-group',
    );
    const readiness = async () => (await statusOf(seeder)).readiness;
    await cluster.startNode('plain', seeder.joining);
    await until(async () => (await seeder.hasRawImage(snapshot.id)) && (await statusOf(seeder)).members === 2);
    await seeder.client.call(startPrefetch, { images: [snapshot.id], nodes: [], zones: [], percent: 100 });
    await until(async () => (await readiness())?.readySnapshots === 1);

    const nova = ['--unshelve-nova', 'http://127.0.0.1:1', '--unshelve-instances', join(cluster.root, 'instances')];
    await cluster.startNode('preparing', [...seeder.joining, ...nova]);
    await until(async () => (await readiness())?.readySnapshots === 0);
    expect(await readiness()).toMatchObject({ snapshots: 1, readySnapshots: 0, storeBytes: 0 }); // Nova can download it
    await expect.poll(() => readMetric(seeder, 'quarry_shelved_count_is_exact')).toBe(1);
  });

  test('counts the full size of a snapshot that no seeder has read as store reads', async () => {
    const { seeder } = await startWith([await createCompressedSnapshot()]);
    await until(async () => (await statusOf(seeder)).readiness?.snapshots === 1);
    const { out } = await attemptOn(seeder, 'status');
    expect(out).toMatch(/Shelved +0 of 1 .* It\s+would\s+read\s+2\.\d+ MiB/);
    await expect.poll(() => readMetric(seeder, 'quarry_shelved_count_is_exact')).toBe(1);
  });
});

/** Starts a seeder, and a host whose cache is too small for the only snapshot. */
async function startFullCloud(ageDays: number) {
  const createdAt = new Date(Date.now() - ageDays * 86_400_000).toISOString();
  const fields = { name: 'web\u001b[2J-shelved', disk_format: 'raw', created_at: createdAt };
  const snapshot = { ...newImage(8, 'private'), fields };
  const site = await startWith([snapshot], '--watch', '1m', '--single-group');
  const { cluster, glance, seeder } = site;
  const node = await cluster.startNode('full', [...seeder.joining, '--cache-size', '4MiB']);
  await hasMembers(seeder, 2);
  const hasReason = async (reason: string): Promise<boolean> =>
    (await statusOf(seeder)).readiness?.reasons[0]?.reason === reason;
  return { cluster, glance, snapshot, seeder, node, hasReason };
}

test('warns on the seeder if no host has capacity for a recent snapshot, and reports how much cache to add', async () => {
  const { snapshot, seeder, node, hasReason } = await startFullCloud(0);
  await until(() => hasReason('no-capacity'));
  const { out } = await attemptOn(seeder, 'status');
  expect(out).toMatch(/Add [\d.]+ MiB of cache/);
  expect(out).toContain('warning: 1 recent shelved snapshot cannot become ready: 1 no-capacity');
  expect((await attemptOn(seeder, 'doctor', '--quick')).out).toContain('WARNING shelved:');

  expect((await attemptOn(seeder, 'shelved')).out).toMatch(/^web\\\w+\[2J-shelved .* no-capacity +8.00 MiB/m);
  const { snapshots } = JSON.parse((await attemptOn(seeder, 'shelved', '--json')).out);
  expect(snapshots).toMatchObject([{ image: snapshot.id, isRecent: true, unready: { reason: 'no-capacity' } }]);
  expect((await attemptOn(node, 'shelved')).err).toContain('run this command on a seeder');
});

test('does not warn about an old snapshot, which becomes ready after the suggested prefetch', async () => {
  const { cluster, glance, snapshot, seeder, hasReason } = await startFullCloud(40);
  await until(() => hasReason('old'));
  const { out } = await attemptOn(seeder, 'status');
  expect(out).toContain('1 old (8.00 MiB)');
  expect(out).not.toMatch(/cannot become ready|of cache/);
  expect((await attemptOn(seeder, 'doctor', '--quick')).out).not.toContain('WARNING shelved:');

  const largeHost = await cluster.startNode('roomy', seeder.joining);
  await hasMembers(seeder, 3);
  expect(await attemptOn(seeder, 'prefetch', snapshot.id, '--hosts', largeHost.id)).toMatchObject({ code: 0 });
  await until(async () => (await statusOf(seeder)).readiness?.readySnapshots === 1);
  expect(glance.readsOf(snapshot)).toBe(1);

  // The seeder shows the private snapshot's name, which the host that stores it does not learn.
  const name = String.raw`web\u001b[2J-shelved`;
  const listOnConsole = () => seeder.client.call(query<DownloadSummary[]>(summaryPaths.clusterFetches));
  await until(async () => (await listOnConsole()).some(({ node }) => node === largeHost.id));
  expect(await listOnConsole()).toContainEqual(expect.objectContaining({ node: largeHost.id, imageName: name }));
  expect((await attemptOn(seeder, 'explain', `${name}@${largeHost.id}`)).out).toContain(`${name} (`);
  const { out: onHost } = await attemptOn(largeHost, 'explain');
  expect(onHost).toContain(snapshot.id);
  expect(onHost).not.toContain('-shelved');
});

test('keeps a snapshot that was shelved without Quarry off the hosts until one of them has served its project', async () => {
  const snapshotOf = (owner: string, ageDays: number) => {
    const createdAt = new Date(Date.now() - ageDays * 86_400_000).toISOString();
    return {
      ...newImage(2, 'private'),
      fields: { name: 'vm-shelved', disk_format: 'raw', owner, created_at: createdAt },
    };
  };
  const [served, unshelved, dedicated] = [snapshotOf('a', 0), snapshotOf('a', 90), snapshotOf('bank', 0)];
  const site = await startWith([served, unshelved, dedicated], '--watch', '1m');
  const { glance, seeder } = site;
  const node = await site.startNode('pilot');
  const countNoGroup = async (): Promise<number | undefined> =>
    (await statusOf(seeder)).readiness?.reasons.find(({ reason }) => reason === 'no-group')?.snapshots;
  const run = (...args: string[]) => attemptOn(seeder, ...args);
  await until(async () => (await countNoGroup()) === 2);
  expect((await run('shelved')).out).toContain('pins.singleGroup');
  const prefetch = await run('prefetch', '--shelved', '--all-zones');
  expect(prefetch.code).not.toBe(0);
  expect(prefetch.err).toContain('has not served its project');
  expect([served, dedicated].map(glance.readsOf)).toEqual([0, 0]);

  const download = await fetch(`${node.url}/v2/images/${unshelved.id}/file`, { headers: { 'x-auth-token': 'of-a' } });
  await download.arrayBuffer();
  await until(async () => (await node.client.call(showPins)).pins.some(({ state }) => state === 'complete'));
  expect((await node.client.call(showPins)).pins.map(({ image }) => image)).toEqual([served.id]);

  // The seeder remembers the project after the snapshot that proved it is gone, and after a restart.
  glance.delete(unshelved);
  await seeder.client.call(listNow);
  await seeder.kill('SIGTERM');
  await seeder.start();
  await until(async () => (await countNoGroup()) === 1);
  expect((await run('prefetch', served.id, '--all-zones')).code).toBe(0);
  expect((await run('prefetch', '--shelved', '--all-zones')).err).toContain(dedicated.id);
  expect(glance.readsOf(dedicated)).toBe(0);
});

test('replicates a snapshot again with a single store read when its owner changes, and releases the old replicas', async () => {
  const site = await startWith([], '--watch', '1s');
  const { glance, seeder } = site;
  const nodes = await Promise.all(['a', 'b'].map((name) => site.startNode(name)));
  await hasMembers(seeder, 3);
  const snapshot = { id: glance.queueSnapshot() };
  const url = `${nodes[0]?.url}/v2/images/${snapshot.id}/file`;
  const headers = { 'x-auth-token': 'of-a', 'content-type': 'application/octet-stream' };
  const body = randomBytes(DISK_BYTES);
  expect((await fetch(url, { method: 'PUT', headers, body })).status).toBe(204);
  glance.change(snapshot, { created_at: new Date().toISOString() });
  const awaitReplicas = async (): Promise<void> => {
    await until(async () => (await statusOf(seeder)).readiness?.readySnapshots === 1);
    const listStates = async () => (await seeder.client.call(showPins)).pins.map(({ state }) => state);
    await until(async () => (await listStates()).join() === 'complete,complete');
  };
  await awaitReplicas();
  expect(glance.readsOf(snapshot)).toBe(0);

  glance.change(snapshot, { owner: 'b', updated_at: new Date().toISOString() });
  await until(async () => (await seeder.countSigned()).chunked === 1);
  await awaitReplicas();
  expect(body.equals(Buffer.from(await (await fetch(url, { headers })).arrayBuffer()))).toBe(true);
  expect(glance.readsOf(snapshot)).toBe(1);
  glance.delete(snapshot);
  await seeder.client.call(listNow);
  for (const node of nodes) await until(async () => (await node.client.call(showPins)).pins.length === 0);
});
