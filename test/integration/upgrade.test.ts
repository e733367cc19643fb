// Runs the previous release and this checkout in the same cluster, and on the same data directories.
import { randomBytes } from 'node:crypto';
import { readdir, readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import {
  awaitListed,
  createCluster,
  daemonScript,
  findFreePort,
  flagArgs,
  nodeCommand,
  runInProcess,
  runQuarry,
  startGatewayNode,
  startGlanceSeeder,
  startProcess,
  until,
  type Cluster,
  type Member,
} from '@quarry/rig';
import { createGlanceClient, readAccessLog, readsOfImageData, startGlance, type Glance } from '@quarry/rig/openstack';
import { errorCode, messageOf } from '@quarry/runtime';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';
import type { FetchToFileReport } from '../../packages/daemon/src/features/fetch/fetch-image.ts';
import * as api from '../../packages/daemon/src/control/control-api.ts';
import { pinImage } from '../../packages/daemon/src/features/pins/api.ts';
import { loadConfig } from '../../packages/daemon/src/load-config.ts';
import { version } from '../../packages/daemon/src/version.ts';
import { bundlePrevious, hasPreviousCommit, PREVIOUS_VERSION, previousCommit } from '../../tools/previous-build.ts';
import { describeWithGlance } from '../glance/describe-with-glance.ts';
import { makeBytes } from '../openstack/scenarios/make-bytes.ts';
import { describeIf } from '../setup/describe-with.ts';

const IMAGE_BYTES = 2 ** 20 + 4321;
type Name = 'seeder' | 'a' | 'b';
type Build = 'previous' | 'current';
type Host = Member & { readonly build: Build; readonly url: string };

const missing = (await hasPreviousCommit()) ? [] : [`commit ${previousCommit}: run "git fetch --unshallow"`];
describeIf(missing, 'the previous release', () => describeWithGlance('rolling upgrades and downgrades', upgradeSuite));

function upgradeSuite(): void {
  let cluster: Cluster;
  let glance: Glance;
  let scripts: Record<Build, string>;
  let listen: string;
  const hosts = {} as Record<Name, Host>;
  const publicImages: string[] = [];
  const purgedImages: string[] = [];
  const bytesOf = new Map<string, Buffer>();

  async function start(name: Name, build: Build): Promise<void> {
    const launch = { command: [scripts[build]] };
    if (name === 'seeder') {
      const seeder = await startGlanceSeeder(cluster, glance.url, { listen, launch, flags: ['--watch', '1h'] });
      hosts.seeder = { ...seeder.member(), build, url: '' };
      return;
    }
    const flags = ['--bootstrap', hosts.seeder.address];
    hosts[name] = { ...(await startGatewayNode(cluster, name, glance.url, flags, launch)), build };
  }

  const runWith = (build: Build, ...args: string[]) =>
    build === 'current' ? runInProcess(args) : runQuarry(args, { script: scripts.previous });

  async function untilJoined(): Promise<void> {
    const versionOf = ({ build }: Host): string => (build === 'current' ? version : PREVIOUS_VERSION);
    const all = Object.values(hosts);
    for (const host of all)
      await until(async () => {
        const { tracker, swarm } = await host.client.call(api.showStatus);
        const isListed = (other: Host): boolean =>
          other === host || swarm.members.some((one) => one.peer === other.id && one.version === versionOf(other));
        return tracker?.peer === hosts.seeder.id && all.every(isListed);
      });
  }

  /** Reads the state that a host must preserve across an upgrade or downgrade. */
  async function stateOf({ client, directory }: Host) {
    const { nodeId, cache, control } = await client.call(api.showStatus);
    const damaged = (await readdir(directory, { recursive: true })).filter((name) => name.endsWith('.damaged'));
    return { nodeId, bytes: cache.presentBytes, pinned: cache.pinnedPacks, control, damaged };
  }

  /** Runs `quarry fetch` from the same build as the host's daemon. */
  async function fetchPublic({ build, directory }: Host, image: string) {
    const destination = join(cluster.root, `fetched-${directory.at(-1)}-${image}`);
    const args = ['fetch', image, destination, '--overwrite', '--json', '--data', directory];
    const { code, out, err } = await runWith(build, ...args);
    expect(code, err).toBe(0);
    const { bytesBySource } = JSON.parse(out) as FetchToFileReport;
    expect(bytesOf.get(image)?.equals(await readFile(destination))).toBe(true);
    return bytesBySource;
  }

  async function movesWithoutGlance(from: Host, to: Host): Promise<boolean> {
    const bytes = randomBytes(IMAGE_BYTES);
    const more = { visibility: 'private', owner: 'alpha' };
    const { id } = await createGlanceClient(from.url).createImage({ name: 'web', diskFormat: 'raw', bytes, more });
    await awaitListed(from, [id]);
    const listed = (await from.client.call(api.listImages, {})).find((one) => one.image === id);
    expect(listed?.dedupScope).toMatch(/^project:/);
    const response = await fetch(`${to.url}/v2/images/${id}/file`);
    expect(bytes.equals(Buffer.from(await response.arrayBuffer()))).toBe(true);
    return readsOfImageData(await readAccessLog(glance), id).every(({ status }) => status >= 300);
  }

  /** Transfers a public image from the seeder to both nodes, and a private snapshot from each node to the other. */
  async function exchangeImages(): Promise<void> {
    const name = `public-${publicImages.length}.raw`;
    const bytes = makeBytes(name, IMAGE_BYTES);
    const more = { visibility: 'community' };
    const { id: image } = await createGlanceClient(glance.url).createImage({ name, diskFormat: 'raw', bytes, more });
    bytesOf.set(image, bytes);
    await hosts.seeder.client.call(api.seedImages, { what: [image] });
    publicImages.push(image);
    for (const [from, to] of [
      [hosts.a, hosts.b],
      [hosts.b, hosts.a],
    ] as const) {
      await fetchPublic(to, image);
      await to.client.call(pinImage, { image });
      // A snapshot that the tracker does not know about yet is served by Glance. In that case, retry with a new
      // snapshot.
      for (let attempt = 1; !(await movesWithoutGlance(from, to)); attempt += 1) expect(attempt).toBeLessThan(10);
    }
  }

  async function purgeEverywhere(): Promise<void> {
    const image = publicImages.shift() ?? '';
    const { build, directory } = hosts.seeder;
    const { code, out } = await runWith(build, 'purge', image, '--cluster', '--json', '--data', directory);
    expect(code).toBe(0);
    for (const { id, client } of Object.values(hosts)) {
      expect(JSON.parse(out).hosts).toContainEqual(expect.objectContaining({ peer: id, state: 'done' }));
      expect((await client.call(api.listImages, {})).filter((one) => one.image === image)).toEqual([]);
    }
    purgedImages.push(image);
  }

  async function change(name: Name, build: Build): Promise<void> {
    const { bytes, ...before } = await stateOf(hosts[name]);
    await hosts[name].kill('SIGTERM');
    await start(name, build);
    await untilJoined();
    const after = await stateOf(hosts[name]);
    expect(after).toMatchObject({ ...before, damaged: [] });
    expect(after.bytes).toBeGreaterThanOrEqual(bytes);
    for (const image of name === 'seeder' ? [] : publicImages)
      expect(await fetchPublic(hosts[name], image)).toMatchObject({ peer: 0, seeder: 0, origin: 0 });
    await exchangeImages();
    const listed = await hosts[name].client.call(api.listImages, {});
    expect(listed.filter(({ image }) => purgedImages.includes(image))).toEqual([]);
  }

  beforeAll(async () => {
    cluster = await createCluster();
    const building = bundlePrevious();
    building.catch(() => {}); // awaited below
    glance = await startGlance({ dir: join(cluster.root, 'glance') });
    scripts = { previous: await building, current: daemonScript };
    listen = `/ip4/127.0.0.1/tcp/${await findFreePort()}`;
    await start('seeder', 'previous');
    await Promise.all([start('a', 'previous'), start('b', 'previous')]);
    await untilJoined();
    await exchangeImages();
  });
  afterAll(async () => {
    await cluster?.stop();
    await glance?.stop();
  });

  test('upgrades a node before its seeder, and lists the outdated hosts in the status', async () => {
    await change('a', 'current');
    const status = (...args: string[]) => runInProcess(['status', '--data', hosts.a.directory, ...args]);
    expect(JSON.parse((await status('--json')).out)).toMatchObject({
      versions: [
        { version, isBehind: false, hosts: [expect.any(String)] },
        { version: PREVIOUS_VERSION, isBehind: true, hosts: [expect.any(String), expect.any(String)] },
      ],
    });
    expect((await status()).out).toContain(`${PREVIOUS_VERSION} on 2 hosts, outdated: `);
  });

  test('an upgraded node confirms the purge of a seeder of the previous build', () => purgeEverywhere());

  test('upgrades the seeder while a node still runs the previous build', () => change('seeder', 'current'));

  test('a node of the previous build confirms the purge of an upgraded seeder', () => purgeEverywhere());

  test('downgrades a node to the previous build', () => change('a', 'previous'));

  test('downgrades the seeder to the previous build', () => change('seeder', 'previous'));

  test("shows the status of a daemon of either build with the other build's CLI", async () => {
    await change('b', 'current');
    for (const [{ directory }, script] of [
      [hosts.a, scripts.current],
      [hosts.b, scripts.previous],
    ] as const)
      expect((await runQuarry(['status', '--data', directory], { script })).out).toMatch(/with\s2\sother\shosts/);
  });

  test('accepts every setting of the previous build, or reports that the setting no longer exists', async () => {
    const { out } = await runQuarry(['config', 'show'], { script: scripts.previous });
    const settings = out.split('\n').filter((line) => /^\w+\.\w+ = /.test(line));
    expect(settings.length).toBeGreaterThan(30);
    const file = join(cluster.root, 'previous.toml');
    for (const setting of settings) {
      await writeFile(file, setting);
      try {
        loadConfig({ file });
      } catch (error) {
        if (errorCode(error) === 'CONFIG_UNKNOWN_KEY') expect(messageOf(error)).toContain('no longer exists');
        else throw error;
      }
    }
  });

  test("reports a cache in a newer format, and forwards Nova's downloads to Glance", async () => {
    const { directory, url } = hosts.b;
    await hosts.b.kill('SIGTERM');
    await writeFile(join(directory, 'cache/FORMAT'), 'quarry-cache 99\n');
    await writeFile(join(directory, 'last-version'), '7.0.0\n');
    const bytes = makeBytes('direct', IMAGE_BYTES);
    const { id } = await createGlanceClient(glance.url).createImage({ name: 'direct', diskFormat: 'raw', bytes });
    const flags = { data: directory, 'cluster-key-file': cluster.keyFile, gateway: new URL(url).host };
    const node = startProcess('b', nodeCommand(daemonScript, 'node', ...flagArgs({ ...flags, glance: glance.url })));
    onTestFinished(() => node.stop());
    await until(async () => (await runInProcess(['status', '--data', directory])).err.includes('Quarry 7.0.0 wrote'));
    const response = await fetch(`${url}/v2/images/${id}/file`);
    expect(bytes.equals(Buffer.from(await response.arrayBuffer()))).toBe(true);
  });
}
