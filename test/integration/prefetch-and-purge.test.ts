// Tests `quarry prefetch` and `quarry purge` with real daemons.
import { mkdir, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { createIdentity } from '@quarry/network';
import { createCluster, runInProcess, until, type Cluster, type Member } from '@quarry/rig';
import { createSeededRandom } from '@quarry/runtime';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';
import { diskBytes } from './support/disk-bytes.ts';
import { fetchImage } from '../../packages/daemon/src/features/fetch/fetch-image.ts';
import { evictPacks, showMetrics, showStatus } from '../../packages/daemon/src/control/control-api.ts';
import { showDistribution } from '../../packages/daemon/src/features/pins/api.ts';
import type { PinsReport } from '../../packages/daemon/src/features/pins/api.ts';

const IMAGE_BYTES = 6 * 2 ** 20;
const STRANGER = (await createIdentity(createSeededRandom(1))).peerId;
/** A seeder reuses the hosts' responses for 20 times as long as it took to collect them. */
const REUSE_MS = 2000;

let cluster: Cluster;
let seeder: Member;
let nodes: readonly Member[];
const at = (...path: string[]): string => join(cluster.root, ...path);
const quarry = (member: Member, ...args: string[]): ReturnType<typeof runInProcess> =>
  runInProcess([...args, '--json', '--socket', join(member.directory, 'control.sock')]);
const presentBytes = async (member: Member): Promise<number> =>
  (await member.client.call(showStatus)).cache.presentBytes;
const sentBytes = async (): Promise<number> =>
  Number(/^quarry_sent_uncompressed_bytes_total (\d+)/m.exec(await seeder.client.call(showMetrics))?.[1] ?? Number.NaN);
/** Returns the zones of the hosts that have fully cached each image, as the console sees them. */
async function zonesByImage(member: Member, of = cluster): Promise<Record<string, readonly string[]>> {
  of.skip(REUSE_MS);
  const { hosts, images } = await member.client.call(showDistribution);
  return Object.fromEntries(
    images.map(({ image, cachedOn }) => [image, cachedOn.map((at) => hosts[at]?.zone ?? '').sort()]),
  );
}

beforeAll(async () => {
  cluster = await createCluster({ daemons: 'in-process' });
  await mkdir(at('store'));
  const random = createSeededRandom(23);
  for (const name of ['base', 'other']) await writeFile(at('store', name), diskBytes(random, IMAGE_BYTES));
  seeder = await cluster.startSeeder([at('store')]);
  const start = (name: string, zone: string): Promise<Member> =>
    cluster.startNode(name, ['--bootstrap', seeder.address, '--zone', zone]);
  nodes = await Promise.all([start('n1', 'a'), start('n2', 'a'), start('n3', 'b')]);
  await until(async () => (await seeder.client.call(showStatus)).members === 4);
});
afterAll(() => cluster.stop());

test('prefetches to the nodes of one zone, with the seeder sending each piece once and nothing on a second run', async () => {
  const [n1, n2, n3] = nodes as [Member, Member, Member];
  const outcome = await quarry(seeder, 'prefetch', 'base', '--zone', 'a');
  expect(outcome).toMatchObject({ code: 0, err: '' });
  const { nodes: reached, coverage } = JSON.parse(outcome.out);
  expect(reached.map((node: { peer: string; state: string }) => [node.peer, node.state]).toSorted()).toEqual(
    [n1.id, n2.id].toSorted().map((id) => [id, 'complete']),
  );
  expect(coverage).toEqual([{ image: 'base', all: 1, zones: { a: 1 }, copies: 2 }]);
  expect(await Promise.all([n1, n2, n3].map(presentBytes))).toEqual([IMAGE_BYTES, IMAGE_BYTES, 0]);
  expect(await zonesByImage(seeder)).toEqual({ base: ['a', 'a'] });
  const sent = await sentBytes();
  expect(sent).toBeLessThanOrEqual(1.02 * IMAGE_BYTES);
  expect((await quarry(seeder, 'prefetch', 'base', '--zone', 'a')).code).toBe(0);
  expect(await sentBytes()).toBe(sent);
  const { bytesBySource } = await fetchImage(n2.client, { image: 'base', destination: at('base') });
  expect(bytesBySource).toEqual({ local: IMAGE_BYTES, peer: 0, seeder: 0, origin: 0 });
});

test('reports an unknown node or zone, and lists the known ones', async () => {
  const outcome = await quarry(seeder, 'prefetch', 'base', '--zone', 'attic');
  expect(outcome.code).toBe(2);
  const { error } = JSON.parse(outcome.err);
  expect(error.message).toContain('attic');
  expect(error.message).toContain(nodes[0]?.id);
  expect((await quarry(seeder, 'prefetch', 'nowhere.img')).code).toBe(3);
  expect((await quarry(seeder, 'prefetch', 'base', '--percent', '101')).code).toBe(2);
});

test('a seeder counts node requests but not prefetches as demand, and lists the pins of all hosts', async () => {
  const [, n2] = nodes as [Member, Member, Member];
  for (const member of [n2, seeder]) {
    const listDemand = async () =>
      JSON.parse((await quarry(member, 'images', '--by-demand')).out).map(
        (image: { image: string; perDay: number }) => [image.image, image.perDay > 0],
      );
    // A node reports its requests to the seeder in the background.
    await expect.poll(listDemand).toEqual([
      ['base', true],
      ['other', false],
    ]);
  }
  expect((await quarry(seeder, 'pin', 'base')).code).toBe(0);
  const { pins } = JSON.parse((await quarry(seeder, 'pin')).out) as PinsReport;
  const whole = { image: 'base', state: 'complete', presentBytes: IMAGE_BYTES, wantedBytes: IMAGE_BYTES };
  const prefetched = { ...whole, owner: 'prefetch', untilMs: expect.any(Number) };
  const byOwner = pins.toSorted((a, b) => a.owner.localeCompare(b.owner)); // hosts are in no particular order
  expect(byOwner).toMatchObject([
    { ...whole, owner: 'operator', host: seeder.id, untilMs: null },
    prefetched,
    prefetched,
  ]);
  const { out } = await runInProcess(['pin', '--socket', join(seeder.directory, 'control.sock')]);
  expect(out).toMatch(/^base +prefetch +\S+, \S+ +100% of 6(\.0+)? MiB +\d{4}-\d\d-\d\dT/m);
  expect((await quarry(seeder, 'prefetch')).code).toBe(2);
  expect((await seeder.client.call(showStatus)).cache.pinnedPacks).toBe(1);
});

test('purges only the local host by default, and allows only a seeder to purge the cluster', async () => {
  const [n1, n2, n3] = nodes as [Member, Member, Member];
  expect((await quarry(seeder, 'prefetch', 'base', 'other', '--hosts', `${n1.id},${n3.id}`)).code).toBe(0);
  expect(await Promise.all([n1, n2, n3].map(presentBytes))).toEqual([2 * IMAGE_BYTES, IMAGE_BYTES, 2 * IMAGE_BYTES]);
  const preview = JSON.parse((await quarry(n3, 'purge', 'other', '--dry-run')).out);
  expect(preview).toEqual({ images: [{ image: 'other', name: 'other', bytes: IMAGE_BYTES }], bytes: IMAGE_BYTES });
  const here = await quarry(n3, 'purge', 'other');
  expect(here.code).toBe(0);
  expect(JSON.parse(here.out)).toMatchObject({ images: ['other'], bytes: IMAGE_BYTES, clusterWideCount: 0 });
  expect(await Promise.all([n1, n2, n3].map(presentBytes))).toEqual([2 * IMAGE_BYTES, IMAGE_BYTES, IMAGE_BYTES]);
  expect((await quarry(n3, 'purge', 'other')).code).toBe(3);
  const refused = await quarry(n1, 'purge', 'all', '--cluster');
  expect([refused.code, await presentBytes(n1)]).toEqual([2, 2 * IMAGE_BYTES]);
  expect(refused.out + refused.err).toContain('only a seeder');
  const all = await quarry(n1, 'purge', 'all');
  expect(JSON.parse(all.out)).toMatchObject({ images: ['base', 'other'], bytes: 2 * IMAGE_BYTES });
  expect(await presentBytes(n1)).toBe(0);
  expect((await quarry(seeder, 'purge', 'base')).code).toBe(0);
  expect((await seeder.client.call(showStatus)).cache.pinnedPacks).toBe(0);
});

test('"quarry pin" shows the earliest and latest expiration of an image\'s pins', async () => {
  await quarry(seeder, 'prefetch', 'other', '--zone', 'a', '--for', '1h');
  await quarry(seeder, 'prefetch', 'other', '--zone', 'b');
  const { out } = await runInProcess(['pin', '--socket', join(seeder.directory, 'control.sock')]);
  expect(out).toMatch(/^other +prefetch .* earliest \S+Z, latest \S+Z/m);
});

test('names an offline host in every order that applies to it, and exits with code 4', async () => {
  const [, n2] = nodes as [Member, Member, Member];
  expect((await quarry(seeder, 'prefetch', 'other')).code).toBe(0);
  await n2.kill('SIGTERM');
  await until(async () => (await seeder.client.call(showStatus)).members === 3);
  const states = async () => (await seeder.client.call(showDistribution)).hosts.map(({ state }) => state).sort();
  await expect.poll(states).toEqual(['offline', 'reporting', 'reporting']);
  expect((await quarry(seeder, 'prefetch', 'other', '--remove', '--zone', 'b')).code).toBe(0);
  const removed = await quarry(seeder, 'prefetch', 'other', '--remove');
  expect(removed.code).toBe(4);
  expect(JSON.parse(removed.out)).toMatchObject({ unconfirmed: [], absent: [{ peer: n2.id }] });
  const run = (...args: string[]) => runInProcess([...args, '--socket', join(seeder.directory, 'control.sock')]);
  expect((await run('pin')).out).toMatch(/^These hosts are offline and .*: \S+$/m);

  const partial = await quarry(seeder, 'prefetch', 'other', '--all-zones');
  expect(partial.code).toBe(4);
  expect(JSON.parse(partial.out)).toMatchObject({
    state: 'incomplete',
    coverage: [{ all: 2 / 3, zones: { a: 0.5, b: 1 } }],
    hosts: expect.arrayContaining([expect.objectContaining({ peer: n2.id, state: 'offline' })]),
  });
  expect((await run('prefetch', 'other', '--replicas', '1')).out).toContain('Done on 2 hosts.');
  for (const args of [
    ['prefetch', 'other', '--hosts', n2.id, '--detach'],
    ['prefetch', 'other', '--hosts', n2.id, '--remove'],
    ['limits', '--cluster', '--reset'],
    ['ban', STRANGER, '--reason', 'stolen', '--cluster'],
    ['resume', '--cluster'],
    ['purge', 'other', '--cluster'],
  ]) {
    const { code, out } = await run(...args);
    expect([code, out], args.join(' ')).toEqual([4, expect.stringMatching(/^Incomplete: [^]*^ {2}\S+: offline, /m)]);
    const logged = (await run('audit')).out.trimEnd().split('\n').at(-1);
    expect(logged, args.join(' ')).toMatch(/ failed .*CLI_INCOMPLETE: .*: offline/);
  }
  expect(await run('pause', '--node', n2.id)).toMatchObject({ code: 4, err: expect.stringContaining('is offline') });
});

test('host coverage counts unpinned images that share part of a segment, until they are evicted', async () => {
  const own = await createCluster({ daemons: 'in-process' });
  onTestFinished(() => own.stop());
  const store = join(own.root, 'store');
  await mkdir(store);
  const random = createSeededRandom(5);
  const shared = diskBytes(random, IMAGE_BYTES / 2);
  for (const name of ['v1', 'v2']) await writeFile(join(store, name), [shared, random.bytes(IMAGE_BYTES / 2)]);
  const origin = await own.startSeeder([store]);
  const download = async (image: string, zone: string): Promise<Member> => {
    const node = await own.startNode(zone, ['--bootstrap', origin.address, '--zone', zone]);
    await until(async () => (await node.client.call(showStatus)).members > 1);
    await fetchImage(node.client, { image, destination: join(own.root, image) });
    return node;
  };
  const [first] = await Promise.all([download('v1', 'a'), download('v2', 'b')]);
  await expect.poll(() => zonesByImage(origin, own)).toEqual({ v1: ['a'], v2: ['b'] });
  await expect(first.client.call(showDistribution)).rejects.toThrow();
  await first.client.call(evictPacks, { maxBytes: 0 });
  await expect.poll(() => zonesByImage(origin, own)).toEqual({ v2: ['b'] });
});
