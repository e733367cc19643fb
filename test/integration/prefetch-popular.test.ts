// Tests `quarry prefetch --popular` with Nova's own code, a real Glance, a seeder and three nodes. Each test depends on
// the state left by the previous ones.
import { randomBytes, randomUUID } from 'node:crypto';
import { mkdir, realpath, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import {
  createCluster,
  runToEnd,
  startGatewayNode,
  startGlanceSeeder,
  startWriter,
  until,
  type Cluster,
  type GatewayNode,
  type Member,
  type RunningWriter,
  type Seeder,
} from '@quarry/rig';
import {
  readAccessLog,
  readsOfImageData,
  startCloud,
  startNovaClient,
  type Cloud,
  type NovaClient,
} from '@quarry/rig/openstack';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { showMetrics, showStatus } from '../../packages/daemon/src/control/control-api.ts';
import { showPins } from '../../packages/daemon/src/features/pins/api.ts';
import type { PopularImage, PrefetchReport } from '../../packages/daemon/src/features/prefetch/api.ts';
import type { ShownPopular } from '../../packages/daemon/src/features/prefetch/popular-text.ts';
import { describeWithOpenStack } from '../openstack/describe-with-openstack.ts';

const MIB = 2 ** 20;
const DAY_MS = 86_400_000;
/** The byte counts in Glance's access log include the response headers. */
const MAX_HEAD_BYTES = 1024;
const { signal } = new AbortController();

/** A compressed qcow2 file shares no chunks with its raw image, whereas an uncompressed file does. */
const IMAGES = {
  'debian-13': { visibility: 'public', isCompressed: true },
  'ubuntu-24.04': { visibility: 'public', isCompressed: false },
  'rocky-10': { visibility: 'public', isCompressed: false },
  'lab-desktop': { visibility: 'private', isCompressed: false },
  'team-tools': { visibility: 'shared', isCompressed: false },
  'free-games': { visibility: 'community', isCompressed: false },
} as const;
type Name = keyof typeof IMAGES;
const POPULAR = ['debian-13', 'ubuntu-24.04'] as const;

describeWithOpenStack('quarry prefetch --popular', () => {
  let cluster: Cluster;
  let cloud: Cloud;
  let nova: NovaClient;
  let seeder: Seeder;
  let writer: RunningWriter;
  let instances: string;
  /** Only `c3` writes base files, as after `quarry join --fast-unshelve`. */
  const hosts = {} as Record<'c1' | 'c2' | 'c3', GatewayNode>;
  const images = {} as Record<Name, { readonly id: string; readonly path: string; readonly bytes: number }>;

  const at = (...path: string[]): string => join(cluster.root, ...path);
  const runOn = (member: Member, ...args: string[]) =>
    cluster.run('prefetch', ...args, '--socket', join(member.directory, 'control.sock'));
  const prefetch = (...args: string[]) => runOn(seeder.member(), ...args);
  const prefetchJson = async (...args: string[]): Promise<PrefetchReport & { popular: ShownPopular }> => {
    const outcome = await prefetch(...args, '--json');
    expect(outcome).toMatchObject({ code: 0, err: '' });
    return JSON.parse(outcome.out);
  };
  const namesOf = (some: readonly PopularImage[]): string[] => some.map(({ name }) => name);
  const novaOn = (host: GatewayNode) => nova.at(host.url, cloud.alice, { DEFAULT: { instances_path: instances } });
  const request = async (host: GatewayNode, name: Name, times = 1): Promise<void> => {
    for (let i = 0; i < times; i += 1) await novaOn(host).download(images[name].id, at('download'));
    await runToEnd(['cmp', at('download'), images[name].path], { signal });
  };
  const storeBytes = async (name?: Name): Promise<number> => {
    const reads = readsOfImageData(await readAccessLog(cloud.glance), name && images[name].id);
    return reads.reduce((sum, { responseBytes }) => sum + responseBytes, 0);
  };
  const readMetric = async (member: Member, name: string): Promise<number> => {
    const line = (await member.client.call(showMetrics)).split('\n').find((one) => one.startsWith(`${name} `));
    return Number(line?.slice(name.length));
  };
  const sentBytes = (): Promise<number[]> =>
    Promise.all(
      [seeder.member(), ...Object.values(hosts)].map((one) => readMetric(one, 'quarry_sent_uncompressed_bytes_total')),
    );
  const listPins = async () => {
    const { pins } = await seeder.member().client.call(showPins);
    return pins.filter(({ owner }) => owner === 'prefetch');
  };
  const expirationsOf = async (name: Name): Promise<number[]> =>
    (await listPins()).flatMap(({ image, untilMs }) => (image === images[name].id ? (untilMs ?? Infinity) : []));
  const createImage = async (name: Name): Promise<void> => {
    const { visibility, isCompressed } = IMAGES[name];
    const path = at(`${name}.qcow2`);
    // Hex text uses only 16 byte values, which makes every cluster compressible.
    await writeFile(at(`${name}.raw`), randomBytes(2 * MIB).toString('hex'));
    await runToEnd(['qemu-img', 'convert', isCompressed ? '-cO' : '-O', 'qcow2', at(`${name}.raw`), path], { signal });
    const owner = cloud.as(visibility === 'public' ? cloud.nova : cloud.alice);
    const { id, size } = await owner.createImage({ name, diskFormat: 'qcow2', path, more: { visibility } });
    images[name] = { id, path, bytes: Number(size) };
  };
  const startHost = async (name: keyof typeof hosts, zone: string, ...more: string[]): Promise<void> => {
    const flags = [...seeder.joining, '--zone', zone, ...more];
    hosts[name] = await startGatewayNode(cluster, name, cloud.glance.url, flags);
  };
  const hasMembers = async (count: number): Promise<boolean> =>
    (await seeder.member().client.call(showStatus)).members === count;

  beforeAll(async () => {
    cluster = await createCluster({ daemons: 'in-process' });
    instances = join(await realpath(cluster.root), 'instances');
    await mkdir(instances);
    writer = await startWriter({ socket: at('writer'), instances });
    [cloud, nova] = await Promise.all([startCloud({ dir: cluster.root }), startNovaClient(cluster.root)]);
    const names = Object.keys(IMAGES) as Name[];
    await Promise.all(names.map(createImage));
    seeder = await startGlanceSeeder(cluster, cloud.glance.url, { token: cloud.nova.token });
    for (const name of names)
      await seeder.seed(images[name].id, { getsRawImage: IMAGES[name].visibility === 'public' });
    await Promise.all([
      startHost('c1', 'a'),
      startHost('c2', 'a'),
      startHost('c3', 'b', '--unshelve-base-files', 'whole', ...writer.nodeFlags),
    ]);
    await until(() => hasMembers(4));
  });

  afterAll(async () => {
    await Promise.all([writer?.stop(), nova?.stop()]);
    await cloud?.stop();
    await cluster?.stop();
  });

  test('succeeds and pins nothing before the first request', async () => {
    const outcome = await prefetch('--popular', '2', '--all-zones');
    expect(outcome).toEqual({ code: 0, err: '', out: expect.stringContaining('nothing to prefetch') });
    expect(await prefetchJson('--popular', '2')).toMatchObject({
      state: 'complete',
      nodes: [],
      popular: { selected: [] },
    });
  });

  test.for([
    [['--popular', '0'], '--popular is "0", but must be a positive integer'],
    [['--popular', 'many'], '--popular is "many"'],
    [['--popular', '2', 'debian-13'], '--popular cannot be combined with other images'],
    [['--popular', '2', '--images', 'debian-13'], '--popular cannot be combined with other images'],
    [['--popular', '2', '--shelved'], '--popular cannot be combined with other images'],
    [['--popular', '2', '--remove'], '--remove requires image names'],
    [['--popular', '2', '--for', 'ever'], '--for is "ever"'],
  ] as const)('rejects the arguments %j', async ([args, message]) => {
    expect(await prefetch(...args)).toEqual({ code: 2, out: '', err: expect.stringContaining(message) });
  });

  test('rejects --popular on a node', async () => {
    const outcome = await runOn(hosts.c1, '--popular', '2');
    expect(outcome).toMatchObject({ code: 2, err: expect.stringContaining('on a seeder') });
  });

  test('prefetches the two most requested public images to every host, reading each from the store once', async () => {
    const { c1, c2, c3 } = hosts;
    // debian-13 leads only in total: no single host requests it more often than c2 requests ubuntu-24.04.
    await request(c1, 'debian-13', 5);
    await request(c2, 'debian-13', 4);
    await request(c2, 'ubuntu-24.04', 5);
    await request(c3, 'rocky-10', 1);
    await request(c1, 'lab-desktop', 12);
    await request(c1, 'team-tools', 10);
    await request(c1, 'free-games', 11);
    // Requests still count after the host has purged the image.
    expect((await cluster.run('purge', 'debian-13', '--json', '--data', c1.directory)).code).toBe(0);

    const { state, popular } = await prefetchJson('--popular', '2', '--all-zones');
    expect([state, namesOf(popular.selected)]).toEqual(['complete', POPULAR]);
    const [first, second] = popular.selected as [PopularImage, PopularImage];
    expect(first.perDay / second.perDay).toBeCloseTo(9 / 5, 1);
    expect(namesOf(popular.ofProjects)).toEqual(['lab-desktop', 'free-games']);
    const pins = (await listPins()).map((pin) => `${pin.host} ${pin.name} ${pin.state}`);
    const wanted = [c1, c2, c3].flatMap(({ id }) => POPULAR.map((name) => `${id} ${name} complete`));
    expect(pins.toSorted()).toEqual(wanted.toSorted());
    for (const name of POPULAR) {
      expect(await storeBytes(name)).toBeGreaterThanOrEqual(images[name].bytes);
      expect(await storeBytes(name)).toBeLessThan(images[name].bytes + MAX_HEAD_BYTES);
    }
  });

  test('renews the pins on a second run without downloading anything or counting the prefetch as demand', async () => {
    const sentBefore = await sentBytes();
    expect(sentBefore[0]).toBeGreaterThan(0);
    const endsBefore = await expirationsOf('debian-13');
    expect(Math.max(...endsBefore)).toBeLessThan(Date.now() + 7 * DAY_MS + 60_000);
    const readDemand = async () =>
      (await prefetchJson('--popular', '2', '--all-zones')).popular.selected[0]?.perDay ?? 0;
    const demandBefore = await readDemand();
    expect(await readDemand()).toBeLessThanOrEqual(demandBefore);
    const { code, out } = await prefetch('--popular', '2', '--all-zones', '--for', '8d');
    expect(code).toBe(0);
    expect(out).toMatch(new RegExp(`^debian-13 +${images['debian-13'].id} .* \\d+\\.\\d$`, 'm'));
    expect(out).toMatch(new RegExp(`^lab-desktop +${images['lab-desktop'].id} .*\n.*\n.*"quarry prefetch ID `, 'm'));
    expect(Math.min(...(await expirationsOf('debian-13')))).toBeGreaterThan(Math.max(...endsBefore) + DAY_MS / 2);
    expect(await sentBytes()).toEqual(sentBefore);
  });

  test('serves later boots locally, without reading from the store or from other hosts', async () => {
    const before = [await storeBytes(), await sentBytes()];
    for (const name of POPULAR) {
      for (const host of Object.values(hosts)) await request(host, name);
      const instance = randomUUID();
      // With an empty instance directory, the request would be mistaken for a kernel download.
      await mkdir(join(instances, instance, 'made'), { recursive: true });
      const disk = await novaOn(hosts.c3).spawnDisk({ instance, image: images[name].id });
      await runToEnd(['qemu-img', 'compare', disk, images[name].path], { signal });
    }
    expect([await storeBytes(), await sentBytes()]).toEqual(before);
    // Nova converts the compressed image itself, because its raw image would have to be fetched over the network.
    expect(await readMetric(hosts.c3, 'quarry_base_files_total{result="whole"}')).toBe(1);
  });

  test('does not shorten a pin created by an explicit prefetch', async () => {
    await prefetchJson('debian-13', '--all-zones', '--for', '30d');
    await prefetchJson('--popular', '2', '--all-zones');
    const ends = await expirationsOf('debian-13');
    expect(ends.map((untilMs) => Math.round((untilMs - Date.now()) / DAY_MS))).toEqual([30, 30, 30]);
  });

  test('reports an offline host', async () => {
    await hosts.c1.kill('SIGTERM');
    await until(() => hasMembers(3));
    const { code, out } = await prefetch('--popular', '2', '--all-zones', '--json');
    expect(code).toBe(4);
    expect(JSON.parse(out)).toMatchObject({ state: 'incomplete', popular: { absent: [{ peer: hosts.c1.id }] } });
  });

  test('skips deleted, nonexistent and private images, even if a host reports forged demand', async () => {
    const invented = Array.from({ length: 900 }, () => randomUUID());
    const ids = [images['lab-desktop'].id, images['debian-13'].id, '../..', '', ...invented];
    const counts = [...ids.map((id) => [id, 1e300]), ...Array.from({ length: 15_000 }, () => [randomUUID(), 1e200])];
    const forged = { version: 1, images: { sinceMs: Date.now(), atMs: Date.now(), counts } };
    await writeFile(join(hosts.c1.directory, 'demand.json'), JSON.stringify(forged));
    await startHost('c1', 'a');
    await until(() => hasMembers(4));
    await cloud.as(cloud.nova).delete(images['debian-13'].id);
    const { state, popular } = await prefetchJson('--popular', '2', '--all-zones');
    expect([state, namesOf(popular.selected)]).toEqual(['complete', ['ubuntu-24.04', 'rocky-10']]);
    expect(popular.ofProjects).toMatchObject([{ name: 'lab-desktop', perDay: 100_000 }]);
  });
});
