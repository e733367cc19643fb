// Tests the disks of unshelved instances, using real Nova code, a real Glance, real daemons and the disk writer.
import { createHash, randomUUID } from 'node:crypto';
import { existsSync } from 'node:fs';
import { mkdir, mkdtemp, readdir, readFile, realpath, rm, stat, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import {
  acquireLock,
  createCluster,
  daemonScript,
  hasSigned,
  runToEnd,
  startGatewayNode,
  startGlanceSeeder,
  startNovaApi,
  startWriter,
  until,
  type Cluster,
  type GatewayNode,
  type NovaApiChanges,
  type RunningProcess,
  type Seeder,
} from '@quarry/rig';
import {
  readAccessLog,
  readsOfImageData,
  startCloud,
  startNovaClient,
  type Cloud,
  type Identity,
  type NovaClient,
  type NovaImages,
} from '@quarry/rig/openstack';
import { systemClock } from '@quarry/runtime';
import { afterAll, beforeAll, beforeEach, expect, onTestFinished, test } from 'vitest';
import { makeGuestDisks } from './support/guest-disks.ts';
import type { GuestDisks } from './support/guest-disks.ts';
import { showHealth, showMetrics, showStatus } from '../../packages/daemon/src/control/control-api.ts';
import { examineHost } from '../../packages/daemon/src/features/doctor/index.ts';
import { explainFetch, listFetches } from '../../packages/daemon/src/features/explain/index.ts';
import { readBackingFile } from '../oracle/disk-files.ts';
import { describeWithOpenStack } from '../openstack/describe-with-openstack.ts';
import { installNovaPlugin } from '../openstack/install-nova-plugin.ts';
import { expectSameBytesEverywhere } from './support/reported-bytes.ts';

const diskBytes = 64 * 2 ** 20;
const dyingWriter = new URL('support/dying-writer.ts', import.meta.url).href;
const { signal } = new AbortController();

describeWithOpenStack('disk preparation for an unshelve', () => {
  let cluster: Cluster;
  let cloud: Cloud;
  let nova: NovaClient;
  let disks: GuestDisks;
  let [first, second]: GatewayNode[] = [];
  let writer: RunningProcess | undefined;
  let novaApi: Awaited<ReturnType<typeof startNovaApi>>;
  /** Maps each instance to the image from which Nova spawns it. */
  const startedFrom = new Map<string, string>();
  /** The second host's instances directory. */
  let instances: string;
  let base: string;
  let seeder: Seeder;
  const apiChanges: NovaApiChanges = {};
  let counted: Readonly<Record<'prepared' | 'downloaded', number>>;

  const socket = (): string => join(cluster.root, 'writer.sock');
  const restartWriter = async (
    imagesType: string,
    lastStep?: string,
    more: readonly string[] = [],
  ): Promise<RunningProcess> => {
    await writer?.stop();
    const flags = [`libvirt.images_type=${imagesType}`, ...more].flatMap((setting) => ['--nova-set', setting]);
    const env = { ...process.env, QUARRY_LAST_STEP: lastStep };
    const command = lastStep === undefined ? [daemonScript] : ['--import', dyingWriter, daemonScript];
    writer = await startWriter({ socket: socket(), instances, novaUrl: novaApi.url, flags, env }, command);
    return writer;
  };
  const hosts = (): readonly [GatewayNode, GatewayNode] => {
    if (!first || !second) throw new Error('the hosts did not start');
    return [first, second];
  };
  const novaOn = ({ url }: Pick<GatewayNode, 'url'>, identity: Identity = cloud.alice): NovaImages =>
    nova.at(url, identity, { DEFAULT: { instances_path: instances } });
  /** Starts a Nova that talks to Glance directly and has Quarry's plug-in installed. */
  const startNovaWithPlugin = async (): Promise<NovaImages> => {
    const plugin = await installNovaPlugin(await mkdtemp(join(cluster.root, 'plugin-')));
    const compute = await startNovaClient(cluster.root, {
      ...plugin,
      QUARRY_NOVA_GATEWAY: new URL(hosts()[1].url).host,
    });
    onTestFinished(() => compute.stop());
    return compute.at(cloud.glance.url, cloud.alice, { DEFAULT: { instances_path: instances } });
  };
  const shelve = async (): Promise<{ readonly instance: string; readonly snapshot: string }> => {
    const [host] = hosts();
    const instance = randomUUID();
    const image = { path: disks.snapshot, base, name: 'web-shelved', instance, format: 'qcow2' } as const;
    const snapshot = await novaOn(host).shelve(image);
    await hasSigned(host, [snapshot]);
    startedFrom.set(instance, snapshot);
    return { instance, snapshot };
  };
  /** Sets up the instance's directory as it is just before Nova downloads the snapshot. */
  const beginSpawn = async (instance: string): Promise<string> => {
    const directory = join(instances, instance);
    await mkdir(directory, { recursive: true });
    await writeFile(join(directory, 'disk.info'), JSON.stringify({ [join(directory, 'disk')]: 'qcow2' }));
    return directory;
  };
  const count = async (): Promise<typeof counted> => {
    const text = await hosts()[1].client.call(showMetrics);
    const of = (result: string): number =>
      Number(new RegExp(`^quarry_unshelve_disks_total\\{result="${result}"\\} (\\d+)$`, 'm').exec(text)?.[1] ?? 0);
    return { prepared: of('prepared'), downloaded: of('downloaded') };
  };
  const isSame = async (path: string, other: string): Promise<void> => {
    await runToEnd(['qemu-img', 'compare', path, other], { signal });
    await runToEnd(['qemu-img', 'check', path], { signal });
  };
  /** Asserts that `quarry explain` lists the download exactly once, with the snapshot's size. */
  const expectExplained = async (snapshot: string): Promise<void> => {
    const all = await expectSameBytesEverywhere(hosts()[1]);
    // Ignore prefetches, because this host also holds the second replica of each shelved snapshot.
    const downloads = all.filter(({ image, via }) => image === snapshot && via !== 'prefetch');
    expect(downloads).toMatchObject([{ via: 'unshelve', isOk: true, imageBytes: (await stat(disks.snapshot)).size }]);
  };
  const startSecond = async (novaUrl: string): Promise<void> => {
    await second?.kill('SIGTERM');
    const own = ['--unshelve-nova', novaUrl, '--unshelve-instances', instances, '--unshelve-writer', socket()];
    second = await startGatewayNode(cluster, 'second', cloud.glance.url, [...seeder.joining, ...own]);
  };
  /**
   * Asserts the recorded cause of a slow unshelve. Polls, because the record can be completed after the client has
   * finished.
   */
  const expectSlow = async (snapshot: string, cause: string, reason: string): Promise<void> => {
    const find = async () =>
      (await hosts()[1].client.call(listFetches, {})).flatMap(({ image, slowUnshelve }) =>
        image === snapshot ? (slowUnshelve ?? []) : [],
      );
    await expect.poll(find).toMatchObject([{ cause, reason: expect.stringContaining(reason) }]);
  };
  const findWarnings = async (): Promise<readonly string[]> => {
    const { findings } = await hosts()[1].client.call(showHealth);
    return findings.filter(({ check }) => check === 'slow unshelves').map(({ message }) => message);
  };
  const shelveAndUnshelve = async (): Promise<string> => {
    const shelved = await shelve();
    await novaOn(hosts()[1]).unshelveDisk({ ...shelved, base, diskBytes });
    return shelved.snapshot;
  };
  const nameInBase = (image: string): string => createHash('sha1').update(image).digest('hex');
  /**
   * Asserts that the snapshot's base file in `_base` is correct, then deletes it as Nova's image cache manager would.
   */
  const expectCachedAndClean = async (snapshot: string): Promise<void> => {
    const cached = join(instances, '_base', nameInBase(snapshot));
    await runToEnd(['qemu-img', 'compare', '-f', 'raw', cached, disks.snapshot], { signal });
    await rm(cached);
  };

  beforeAll(async () => {
    cluster = await createCluster();
    novaApi = await startNovaApi((instance) => startedFrom.get(instance), apiChanges);
    instances = join(await realpath(cluster.root), 'instances');
    await mkdir(instances);
    [cloud, nova, disks] = await Promise.all([
      startCloud({ dir: cluster.root }),
      startNovaClient(cluster.root),
      makeGuestDisks(cluster.root, { sizeBytes: diskBytes, changedFraction: 0.25, signal }),
    ]);
    const account = { token: cloud.nova.token };
    seeder = await startGlanceSeeder(cluster, cloud.glance.url, account);
    const { joining } = seeder;
    first = await startGatewayNode(cluster, 'first', cloud.glance.url, joining);
    await startSecond(novaApi.url);
    const baseImage = { name: 'baseImage', diskFormat: 'qcow2', path: disks.baseImage } as const;
    base = (await cloud.as(cloud.nova).createImage({ ...baseImage, more: { visibility: 'public' } })).id;
    await restartWriter('qcow2');
  });

  beforeEach(async () => {
    counted = await count();
    Object.assign(apiChanges, { status: undefined, server: undefined });
  });

  afterAll(async () => {
    await writer?.stop();
    await cluster?.stop();
    await nova?.stop();
    await cloud?.stop();
    await novaApi?.stop();
  });

  test.for([
    ['four concurrent instances whose base image is not on the host yet', 4],
    ['one instance whose base image is on the host', 1],
  ] as const)(
    'prepares the disk without Nova or Quarry reading any of the snapshot from Glance: %s',
    async ([, number]) => {
      const here = novaOn(hosts()[1]);
      const shelved = await Promise.all(Array.from({ length: number }, shelve));
      const ready = await Promise.all(shelved.map((each) => here.unshelveDisk({ ...each, base, diskBytes })));
      expect(await count()).toEqual({ ...counted, prepared: counted.prepared + number });
      for (const { snapshot } of shelved) await expectExplained(snapshot);
      for (const { path } of ready) await isSame(path, disks.snapshot);
      const requests = await readAccessLog(cloud.glance);
      expect(shelved.flatMap(({ snapshot }) => readsOfImageData(requests, snapshot))).toEqual([]);

      for (const { snapshot } of shelved) await expectCachedAndClean(snapshot);
      for (const { path } of ready) await isSame(path, disks.snapshot);
    },
  );

  test('prepares the disk and the base file if Nova uses Glance directly and has the plug-in', async () => {
    await rm(join(instances, '_base', nameInBase(base)), { force: true });
    const here = await startNovaWithPlugin();
    const shelved = await shelve();
    const { path, calls } = await here.unshelveDisk({ ...shelved, base, diskBytes });
    expect(await count()).toEqual({ ...counted, prepared: counted.prepared + 1 });
    await expectExplained(shelved.snapshot);
    await isSame(path, disks.snapshot);
    expect(calls).not.toContain('qemu-img convert snapshot.part');
    expect(readsOfImageData(await readAccessLog(cloud.glance), shelved.snapshot)).toEqual([]);
    await expectCachedAndClean(shelved.snapshot);
    await isSame(path, disks.snapshot);
  });

  test('prepares the disk of a snapshot that Nova uploaded directly to Glance, with a single read by the seeder', async () => {
    const here = hosts()[1];
    const instance = randomUUID();
    const image = { path: disks.snapshot, base, name: 'web-shelved', instance, format: 'qcow2' } as const;
    const snapshot = await novaOn(cloud.glance).shelve(image);
    startedFrom.set(instance, snapshot);
    const { path } = await novaOn(here).unshelveDisk({ instance, snapshot, base, diskBytes });
    expect(await count()).toEqual({ ...counted, prepared: counted.prepared + 1 });
    await isSame(path, disks.snapshot);
    expect(readsOfImageData(await readAccessLog(cloud.glance), snapshot)).toHaveLength(1);
    await expectSlow(snapshot, 'not-ready', 'a seeder read it from the Glance store');
    // The seeder read the snapshot during Nova's metadata request, which precedes the download.
    const { timeline } = await here.client.call(explainFetch, { rest: snapshot });
    expect(timeline[0]).toMatchObject({ fromMs: 0, what: 'waiting for the seeder', bytes: 0 });
    await novaOn(here).delete(snapshot);
  });

  test.for(['replace the download', 'link the disk', 'respond'])(
    'leaves no disk if the disk writer dies before it can %s, and the next unshelve succeeds',
    async (lastStep) => {
      const dying = await restartWriter('qcow2', lastStep);
      const { instance, snapshot } = await shelve();
      const unshelving = novaOn(hosts()[1]).unshelveDisk({ instance, snapshot, base, diskBytes });
      await expect(unshelving).rejects.toThrow('Connection');
      await expect(dying.ended).rejects.toThrow('SIGKILL');

      await restartWriter('qcow2');
      await expect.poll(() => readdir(join(instances, instance))).toEqual(['disk.info']);
      expect(await readdir(join(instances, '_base'))).not.toContainEqual(expect.stringMatching(nameInBase(snapshot)));
      const { path } = await novaOn(hosts()[1]).unshelveDisk({ instance, snapshot, base, diskBytes });
      await isSame(path, disks.snapshot);
      expect(await count()).toEqual({ ...counted, downloaded: counted.downloaded + 1 });
      await expectSlow(snapshot, 'earlier-failure', 'writer');
    },
  );

  test.for([
    ["the snapshot's metadata identifies the instance", true],
    ["the user has changed the instance ID in the snapshot's metadata", false],
  ] as const)('moves aside a stale disk left by a failed unshelve if %s', async ([, isNamed]) => {
    const { instance: named, snapshot } = await shelve();
    const instance = isNamed ? named : randomUUID();
    startedFrom.set(instance, snapshot);
    const directory = await beginSpawn(instance);
    await runToEnd(['qemu-img', 'create', '-f', 'qcow2', join(directory, 'disk'), `${diskBytes}`], { signal });
    const { path } = await novaOn(hosts()[1]).unshelveDisk({ instance, snapshot, base, diskBytes });
    await isSame(path, disks.snapshot);
    expect(await readdir(directory)).toContain('disk.quarry-stale');
  });

  test('keeps the disk if the disk writer dies before it can respond and Nova has the plug-in', async () => {
    const here = await startNovaWithPlugin();
    const dying = await restartWriter('qcow2', 'respond');
    const shelved = await shelve();
    const { path } = await here.unshelveDisk({ ...shelved, base, diskBytes });
    await expect(dying.ended).rejects.toThrow('SIGKILL');
    expect(await count()).toEqual({ ...counted, downloaded: counted.downloaded + 1 });
    await restartWriter('qcow2');
    await expect.poll(async () => (await readdir(dirname(path))).toSorted()).toEqual(['disk', 'disk.info']);
    await isSame(path, disks.snapshot);
    await rm(join(instances, '_base', nameInBase(shelved.snapshot)));
  });

  test("does not touch another project's instance that a user refers to in an image's metadata", async () => {
    const { instance } = await shelve();
    const directory = await beginSpawn(instance);
    // Bob snapshots their own instance, with the victim's `instance_uuid` in the metadata, so that the upload looks
    // like the victim's shelved snapshot.
    const image = { path: disks.snapshot, base, name: 'web-shelved', instance, format: 'qcow2' } as const;
    const snapshot = await novaOn(hosts()[0], cloud.bob).shelve(image);
    await hasSigned(hosts()[0], [snapshot]);
    // Bob then spawns another instance from that image, on the host where the victim instance is being unshelved.
    const own = { instance: randomUUID(), snapshot, base, diskBytes };
    const { path } = await novaOn(hosts()[1], cloud.bob).unshelveDisk(own);
    await isSame(path, disks.snapshot);
    expect(await readdir(directory)).toEqual(['disk.info']);
    expect(await count()).toEqual({ ...counted, downloaded: counted.downloaded + 1 });
  });

  test('does not prepare a disk for a user who is not allowed to read the snapshot', async () => {
    const { instance, snapshot } = await shelve();
    const directory = await beginSpawn(instance);
    const download = novaOn(hosts()[1], cloud.bob).download(snapshot, join(cluster.root, 'refused'));
    await expect(download).rejects.toThrow('ImageNotFound');
    expect(await readdir(directory)).toEqual(['disk.info']);
    expect(await count()).toEqual(counted);
  });

  test('leaves nothing behind if Nova dies, and serves an ordinary download on the next attempt', async () => {
    const { instance, snapshot } = await shelve();
    const directory = await beginSpawn(instance);
    const lock = await acquireLock(join(instances, '_base', nameInBase(snapshot)), { clock: systemClock, signal });
    const url = `${hosts()[1].url}/v2/images/${snapshot}`;
    const headers = { 'x-auth-token': cloud.alice.token, 'x-openstack-request-id': 'req-1' };
    expect(await (await fetch(url, { headers })).json()).not.toHaveProperty('os_hash_value');
    const dying = new AbortController();
    await fetch(`${url}/file`, { headers, signal: dying.signal });
    dying.abort();
    await lock[Symbol.asyncDispose]();
    await expect.poll(() => readdir(directory)).toEqual(['disk.info']);
    const { path } = await novaOn(hosts()[1]).unshelveDisk({ instance, snapshot, base, diskBytes });
    await isSame(path, disks.snapshot);
    expect(await count()).toEqual({ ...counted, downloaded: counted.downloaded + 1 });
  });

  const startChangedNova = async (change: string) => {
    const compute = await startNovaClient(cluster.root, { NOVA_CHANGE: change, WRITER_PID: `${writer?.pid}` });
    onTestFinished(() => compute.stop());
    const unshelve = (shelved: Awaited<ReturnType<typeof shelve>>) =>
      compute
        .at(hosts()[1].url, cloud.alice, { DEFAULT: { instances_path: instances } })
        .unshelveDisk({ ...shelved, base, diskBytes });
    return { unshelve, stop: () => compute.stop() };
  };

  test('keeps preparing disks if a user deletes two snapshots while Nova inspects them', async () => {
    const changed = await startChangedNova('delete_after_download');
    for (const shelved of [await shelve(), await shelve()])
      await expect(changed.unshelve(shelved)).rejects.toThrow('could not be found');
    expect(await count()).toMatchObject({ prepared: counted.prepared });
    await shelveAndUnshelve();
    expect(await count()).toMatchObject({ prepared: counted.prepared + 1 });
  });

  test('keeps preparing disks if Nova refuses two snapshots because the user asked for a trusted signature', async () => {
    const changed = await startChangedNova('trust_certificates');
    const [refused, other] = [await shelve(), await shelve()];
    for (const shelved of [refused, other]) {
      await expect(changed.unshelve(shelved)).rejects.toThrow(/signature/i);
      await expect.poll(() => readdir(join(instances, shelved.instance))).toEqual(['disk.info']);
    }
    await novaOn(hosts()[1]).unshelveDisk({ ...refused, base, diskBytes });
    await expect.poll(count).toEqual({ ...counted, prepared: counted.prepared + 1 });
  });

  test('completes an unshelve whose disk writer freezes after the download was replaced', async () => {
    const changed = await startChangedNova('freeze_writer');
    await isSame((await changed.unshelve(await shelve())).path, disks.snapshot);
    await expect.poll(count).toEqual({ ...counted, prepared: counted.prepared + 1 });
  });

  test("completes an unshelve whose base file Nova's cache manager deletes before the rebase", async () => {
    for (const instance of startedFrom.keys()) await rm(join(instances, instance), { recursive: true, force: true });
    const changed = await startChangedNova('clean_after_download');
    const { path, calls } = await changed.unshelve(await shelve());
    expect(calls).not.toContain('qemu-img create disk');
    await isSame(path, disks.snapshot);
    expect(await readBackingFile(path)).toBe(join(instances, '_base', nameInBase(base)));
  });

  test('stops preparing disks and warns once Nova has rejected two, until nova-compute restarts', async () => {
    const changed = await startChangedNova('require_glance_size');
    const expectStopped = async (isStopped: boolean): Promise<void> => {
      const metrics = () => hosts()[1].client.call(showMetrics);
      await expect.poll(metrics).toContain(`quarry_nova_rejects_files ${Number(isStopped)}\n`);
      const { findings } = await hosts()[1].client.call(examineHost, { isThorough: false });
      expect(findings.filter(({ message }) => message.includes('Nova rejected'))).toHaveLength(Number(isStopped));
    };
    for (const cause of ['earlier-failure', 'nova-rejects']) {
      const shelved = await shelve();
      await expect(changed.unshelve(shelved)).rejects.toThrow('wrong size');
      await expectStopped(cause === 'nova-rejects');
      // A real Nova deletes the instance's directory before the next attempt. Here, the disk writer deletes the disk.
      await expect.poll(() => readdir(join(instances, shelved.instance))).not.toContain('disk');
      await isSame((await changed.unshelve(shelved)).path, disks.snapshot);
      await expectSlow(shelved.snapshot, cause, "Quarry's");
    }
    expect(await count()).toEqual({ ...counted, downloaded: counted.downloaded + 2 });

    await restartWriter('qcow2');
    await startSecond(novaApi.url);
    await expectStopped(true);
    const status = await cluster.run('status', '--socket', join(hosts()[1].directory, 'control.sock'));
    expect(status.out).toContain('Nova rejected');
    const shelved = await shelve();
    await isSame((await changed.unshelve(shelved)).path, disks.snapshot);
    await expectSlow(shelved.snapshot, 'nova-rejects', 'until nova-compute restarts');

    await changed.stop();
    await shelveAndUnshelve();
    expect(await count()).toEqual({ prepared: 1, downloaded: 1 });
    await expectStopped(false);
  });

  test('stops preparing disks if Nova accepts the base files but deletes two disks', async () => {
    const changed = await startChangedNova('refuse_foreign_disk');
    for (const shelved of [await shelve(), await shelve()])
      await expect(changed.unshelve(shelved)).rejects.toThrow('foreign disk');
    const findings = async () => JSON.stringify(await hosts()[1].client.call(examineHost, { isThorough: false }));
    await expect.poll(findings).toContain('Nova rejected');
    const shelved = await shelve();
    await isSame((await changed.unshelve(shelved)).path, disks.snapshot);
    await expectSlow(shelved.snapshot, 'nova-rejects', 'until nova-compute restarts');
    await changed.stop();
    await shelveAndUnshelve();
  });

  test("reports a slow unshelve if Nova's policy hides the instance, and warns until a disk is prepared", async () => {
    apiChanges.status = 403;
    await expectSlow(await shelveAndUnshelve(), 'nova-access', "Nova's policy forbids the request");
    expect(await findWarnings()).toEqual([expect.stringContaining('HTTP 403')]);
    expect(await hosts()[1].client.call(showMetrics)).toContain('slow_unshelves_total{cause="nova-access"} 1\n');
    const seederNamesHost = async (): Promise<boolean> => {
      const { findings } = await seeder.member().client.call(examineHost, { isThorough: false });
      return findings.some(({ cause, hosts }) => cause === 'nova-access' && hosts?.length === 1);
    };
    await until(seederNamesHost);
    apiChanges.status = undefined;
    await shelveAndUnshelve();
    expect(await findWarnings()).toEqual([]);
    await until(async () => !(await seederNamesHost()));
  });

  test.for([
    ["Nova's images_type is raw", 'raw'],
    ["Nova's images_type is flat", 'flat'],
    ['the disk writer is not running', undefined],
  ] as const)('does not prepare a disk if %s', async ([, imagesType]) => {
    if (imagesType !== undefined) await restartWriter(imagesType);
    else await writer?.stop();
    const { instance, snapshot } = await shelve();
    const directory = await beginSpawn(instance);
    const path = join(cluster.root, 'snapshot');
    await novaOn(hosts()[1]).download(snapshot, path);
    expect((await readFile(path)).equals(await readFile(disks.snapshot))).toBe(true);
    expect(existsSync(join(directory, 'disk'))).toBe(false);
    expect(await count()).toEqual({ ...counted, downloaded: counted.downloaded + 1 });
    if (imagesType === undefined) await expectSlow(snapshot, 'writer', socket());
    else await expectSlow(snapshot, 'nova-settings', `images_type is ${imagesType}`);
  });

  test('reports a slow unshelve if raw images are disabled on the seeder', async () => {
    await restartWriter('qcow2');
    await seeder.kill('SIGTERM');
    await seeder.start(['--raw-images', 'false']);
    await until(async () => (await hosts()[1].client.call(showStatus)).tracker?.peer === seeder.id);
    await expectSlow(await shelveAndUnshelve(), 'seeder-settings', 'seeder.rawImages is off');
  });

  test('reports a slow unshelve due to a wrong host name, which a seeder can explain after the host restarts', async () => {
    await restartWriter('qcow2');
    apiChanges.server = { tenant_id: 'p', hostId: createHash('sha224').update('pc1.example').digest('hex') };
    const snapshot = await shelveAndUnshelve();
    await expectSlow(snapshot, 'host-name', 'whose name is not');
    await startSecond(novaApi.url);
    expect(await findWarnings()).toContainEqual(expect.stringContaining('whose name is not'));
    const args = ['explain', `${snapshot}@${hosts()[1].id}`, '--socket', join(seeder.directory, 'control.sock')];
    await until(async () => (await cluster.run(...args)).out.includes('Fix: Start the disk writer with'));
    await restartWriter('qcow2', undefined, ['host=c1.example']);
    const { findings } = await hosts()[1].client.call(examineHost, { isThorough: false });
    expect(JSON.stringify(findings)).not.toContain('whose name is not');
  });

  test('reports a slow unshelve if nova.url does not point to the Nova API', async () => {
    await startSecond(`${novaApi.url}/wrong`);
    await expectSlow(await shelveAndUnshelve(), 'nova-url', 'is not version 2.1 of the Nova API');
  });
});
