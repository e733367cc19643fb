// Tests the disks of unshelved instances, using real Nova code, a real Glance, real daemons and the disk writer.
import { createHash, randomUUID } from 'node:crypto';
import { existsSync } from 'node:fs';
import { mkdir, mkdtemp, readdir, readFile, rm, writeFile } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { explainFetch, listFetches, showHealth, showMetrics, showStatus } from '@quarry/daemon';
import { acquireLock, basePathOf, daemonScript, hasSigned, readMetric, runToEnd, until } from '@quarry/rig';
import type { RunningProcess, Seeder } from '@quarry/rig';
import { changeDisk, createDisk, startNovaClient, startSite } from '@quarry/rig/openstack';
import type { KeystoneSite, NovaHost, SiteHost, SiteImage, SiteSnapshot, UnshelveOptions } from '@quarry/rig/openstack';
import { systemClock } from '@quarry/runtime';
import { afterAll, beforeAll, beforeEach, expect, onTestFinished, test } from 'vitest';
import { examineHost } from '../../packages/daemon/src/features/doctor/index.ts';
import { readBackingFile } from '../oracle/disk-files.ts';
import { describeWithOpenStack } from '../openstack/describe-with-openstack.ts';
import { installNovaPlugin } from '../openstack/install-nova-plugin.ts';
import { expectSameBytesEverywhere } from './support/reported-bytes.ts';

const MIB = 2 ** 20;
const diskBytes = 16 * MIB;
const UUID = /^[\da-f-]{36}$/;
const dyingWriter = new URL('support/dying-writer.ts', import.meta.url).href;
const { signal } = new AbortController();

describeWithOpenStack('disk preparation for an unshelve', () => {
  let site: KeystoneSite;
  let seeder: Seeder;
  let shelving: SiteHost;
  let host: SiteHost;
  /** The instances directory of `host`. */
  let instances: string;
  let base: SiteImage;
  /** The disk of every instance at shelve time. */
  let guestDisk: string;
  let counted: Readonly<Record<'prepared' | 'downloaded', number>>;

  const restartWriter = async (
    imagesType: string,
    lastStep?: string,
    more: readonly string[] = [],
  ): Promise<RunningProcess> => {
    const flags = [`libvirt.images_type=${imagesType}`, ...more].flatMap((setting) => ['--nova-set', setting]);
    const env = { ...process.env, QUARRY_LAST_STEP: lastStep };
    const command = lastStep === undefined ? [daemonScript] : ['--import', dyingWriter, daemonScript];
    await host.restartWriter({ flags, env, command });
    return host.writer();
  };
  const restartNode = async (...flags: string[]): Promise<void> => {
    await host.node().kill('SIGTERM');
    await host.start(flags);
  };
  const shelve = async (): Promise<SiteSnapshot> => {
    const snapshot = await site.shelve(shelving, guestDisk, base);
    await hasSigned(shelving.node(), [snapshot.id]);
    site.markUnshelving(snapshot);
    return snapshot;
  };
  /** Rejects if the disk differs from the shelved one, or is not a consistent qcow2 file. */
  const unshelve = async (snapshot: SiteSnapshot, options?: UnshelveOptions, on: NovaHost = host) => {
    const disk = await site.unshelve(on, snapshot, { ...options, diskBytes });
    await runToEnd(['qemu-img', 'check', disk.path]);
    return disk;
  };
  const startNova = async (environment: Readonly<Record<string, string>>) => {
    const nova = await startNovaClient(site.root, environment);
    onTestFinished(() => nova.stop());
    return nova;
  };
  /** Starts a Nova that talks to Glance directly and has Quarry's plug-in installed, and returns its `unshelve`. */
  const startNovaWithPlugin = async () => {
    const plugin = await installNovaPlugin(await mkdtemp(join(site.root, 'plugin-')));
    const nova = await startNova({ ...plugin, QUARRY_NOVA_GATEWAY: new URL(host.node().url).host });
    return (snapshot: SiteSnapshot) => unshelve(snapshot, { nova }, { instances, node: () => site.glance });
  };
  /** Sets up the instance's directory as it is just before Nova downloads the snapshot. */
  const beginSpawn = async (instance: string): Promise<string> => {
    const directory = join(instances, instance);
    await mkdir(directory, { recursive: true });
    await writeFile(join(directory, 'disk.info'), JSON.stringify({ [join(directory, 'disk')]: 'qcow2' }));
    return directory;
  };
  const count = async (): Promise<typeof counted> => {
    const of = (result: string) => readMetric(host.node(), `quarry_unshelve_disks_total{result="${result}"}`);
    return { prepared: await of('prepared'), downloaded: await of('downloaded') };
  };
  /** Asserts that `quarry explain` lists the download exactly once, with the snapshot's size. */
  const expectExplained = async ({ id, imageBytes }: SiteSnapshot): Promise<void> => {
    const all = await expectSameBytesEverywhere(host.node());
    // Ignore prefetches, because this host also holds the second replica of each shelved snapshot.
    const downloads = all.filter(({ image, via }) => image === id && via !== 'prefetch');
    expect(downloads).toMatchObject([{ via: 'unshelve', isOk: true, imageBytes }]);
  };
  /**
   * Asserts the recorded cause of a slow unshelve. Polls, because the record can be completed after the client has
   * finished.
   */
  const expectSlow = async ({ id }: SiteSnapshot, cause: string, reason: string): Promise<void> => {
    const find = async () =>
      (await host.node().client.call(listFetches, {})).flatMap(({ image, slowUnshelve }) =>
        image === id ? (slowUnshelve ?? []) : [],
      );
    await expect.poll(find).toMatchObject([{ cause, reason: expect.stringContaining(reason) }]);
  };
  const findWarnings = async (): Promise<readonly string[]> => {
    const { findings } = await host.node().client.call(showHealth);
    return findings.filter(({ check }) => check === 'slow unshelves').map(({ message }) => message);
  };
  const shelveAndUnshelve = async (): Promise<SiteSnapshot> => {
    const snapshot = await shelve();
    await unshelve(snapshot);
    return snapshot;
  };
  const baseFileOf = ({ id }: SiteImage): string => basePathOf(instances, id);
  const expectIntact = async ({ instance, path }: SiteSnapshot): Promise<void> => {
    const disk = join(instances, instance, 'disk');
    await runToEnd(['qemu-img', 'compare', disk, path]);
    await runToEnd(['qemu-img', 'check', disk]);
  };
  /**
   * Asserts that the snapshot's base file in `_base` is correct, and that the disk stays so after Nova's image cache
   * manager has deleted that file.
   */
  const expectCachedAndClean = async (snapshot: SiteSnapshot): Promise<void> => {
    await runToEnd(['qemu-img', 'compare', '-f', 'raw', baseFileOf(snapshot), snapshot.path]);
    await rm(baseFileOf(snapshot));
    await expectIntact(snapshot);
  };

  beforeAll(async () => {
    site = await startSite({ daemons: 'in-process', hasKeystone: true });
    seeder = await site.startSeeder();
    const writer = { novaUrl: site.novaUrl, flags: ['--nova-set', 'libvirt.images_type=qcow2'] };
    shelving = await site.startHost('first', { hasWriter: false });
    host = await site.startHost('second', { writer });
    instances = host.instances;
    const installed = await createDisk(site.root, diskBytes, [0, 1], [4, 1], [8, 1], [12, 1]);
    base = await site.publish(installed, { visibility: 'public' });
    // A guest overwrites files, writes new files into free space, and deletes some files, whose blocks become zeros.
    guestDisk = await changeDisk(installed, [4, 1], [13, 1], [8, new Uint8Array(MIB)]);
  });

  beforeEach(async () => {
    counted = await count();
    Object.assign(site.apiChanges, { status: undefined, server: undefined });
  });

  afterAll(() => site?.stop());

  test.for([
    ['four concurrent instances whose base image is not on the host yet', 4],
    ['one instance whose base image is on the host', 1],
  ] as const)(
    'prepares the disk without Nova or Quarry reading any of the snapshot from Glance: %s',
    async ([, number]) => {
      const snapshots = await Promise.all(Array.from({ length: number }, shelve));
      await Promise.all(snapshots.map((snapshot) => unshelve(snapshot)));
      await expect.poll(count).toEqual({ ...counted, prepared: counted.prepared + number });
      for (const snapshot of snapshots) await expectExplained(snapshot);
      expect(await site.listStoreReads(...snapshots)).toEqual([]);
      for (const snapshot of snapshots) await expectCachedAndClean(snapshot);
    },
  );

  test('prepares the disk and the base file if Nova uses Glance directly and has the plug-in', async () => {
    await rm(baseFileOf(base), { force: true });
    const unshelveWithPlugin = await startNovaWithPlugin();
    const snapshot = await shelve();
    const { calls } = await unshelveWithPlugin(snapshot);
    await expect.poll(count).toEqual({ ...counted, prepared: counted.prepared + 1 });
    await expectExplained(snapshot);
    expect(calls).not.toContain('qemu-img convert snapshot.part');
    expect(await site.listStoreReads(snapshot)).toEqual([]);
    await expectCachedAndClean(snapshot);
  });

  test('prepares the disk of a snapshot that Nova uploaded directly to Glance, with a single read by the seeder', async () => {
    const snapshot = await site.shelve(await site.createStockHost(), guestDisk, base);
    await unshelve(snapshot);
    await expect.poll(count).toEqual({ ...counted, prepared: counted.prepared + 1 });
    expect(await site.listStoreReads(snapshot)).toHaveLength(1);
    await expectSlow(snapshot, 'not-ready', 'a seeder read it from the Glance store');
    // The seeder read the snapshot during Nova's metadata request, which precedes the download.
    const { timeline } = await host.node().client.call(explainFetch, { rest: snapshot.id });
    expect(timeline[0]).toMatchObject({ fromMs: 0, what: 'waiting for the seeder', bytes: 0 });
    await site.novaOn(host).delete(snapshot.id);
  });

  test.for(['replace the download', 'link the disk', 'respond'])(
    'leaves no disk if the disk writer dies before it can %s, and the next unshelve succeeds',
    async (lastStep) => {
      const dying = await restartWriter('qcow2', lastStep);
      const snapshot = await shelve();
      await expect(unshelve(snapshot)).rejects.toThrow('Connection');
      await expect(dying.ended).rejects.toThrow('SIGKILL');

      await restartWriter('qcow2');
      await expect.poll(() => readdir(join(instances, snapshot.instance))).toEqual(['disk.info']);
      expect(await readdir(join(instances, '_base'))).not.toContainEqual(
        expect.stringMatching(basename(baseFileOf(snapshot))),
      );
      await unshelve(snapshot);
      await expect.poll(count).toEqual({ ...counted, downloaded: counted.downloaded + 1 });
      await expectSlow(snapshot, 'earlier-failure', 'writer');
    },
  );

  test.for([
    ["the snapshot's metadata identifies the instance", true],
    ["the user has changed the instance ID in the snapshot's metadata", false],
  ] as const)('moves aside a stale disk left by a failed unshelve if %s', async ([, isNamed]) => {
    const shelved = await shelve();
    const snapshot = isNamed ? shelved : { ...shelved, instance: randomUUID() };
    const directory = await beginSpawn(snapshot.instance);
    await runToEnd(['qemu-img', 'create', '-f', 'qcow2', join(directory, 'disk'), `${diskBytes}`]);
    await unshelve(snapshot);
    expect(await readdir(directory)).toContain('disk.quarry-stale');
  });

  test('keeps the disk if the disk writer dies before it can respond and Nova has the plug-in', async () => {
    const unshelveWithPlugin = await startNovaWithPlugin();
    const dying = await restartWriter('qcow2', 'respond');
    const shelved = await shelve();
    const { path } = await unshelveWithPlugin(shelved);
    await expect(dying.ended).rejects.toThrow('SIGKILL');
    await expect.poll(count).toEqual({ ...counted, downloaded: counted.downloaded + 1 });
    await restartWriter('qcow2');
    await expect.poll(async () => (await readdir(dirname(path))).toSorted()).toEqual(['disk', 'disk.info']);
    await expectIntact(shelved);
    await rm(baseFileOf(shelved));
  });

  test("does not touch another project's instance that a user refers to in an image's metadata", async () => {
    const victim = await shelve();
    const directory = await beginSpawn(victim.instance);
    // Bob snapshots their own instance, with the victim's `instance_uuid` in the metadata, so that the upload looks
    // like the victim's shelved snapshot.
    const as = site.cloud.bob;
    const snapshot = await site.shelve(shelving, guestDisk, base, { as, instance: victim.instance });
    await hasSigned(shelving.node(), [snapshot.id]);
    site.markUnshelving(victim);
    // Bob then spawns another instance from that image, on the host where the victim instance is being unshelved.
    const instance = randomUUID();
    await site.novaOn(host, { as }).unshelveDisk({ instance, snapshot: snapshot.id, base: base.id, diskBytes });
    await expectIntact({ ...snapshot, instance });
    expect(await readdir(directory)).toEqual(['disk.info']);
    await expect.poll(count).toEqual({ ...counted, downloaded: counted.downloaded + 1 });
  });

  test('does not prepare a disk for a user who is not allowed to read the snapshot', async () => {
    const snapshot = await shelve();
    const directory = await beginSpawn(snapshot.instance);
    const download = site.novaOn(host, { as: site.cloud.bob }).download(snapshot.id, join(site.root, 'refused'));
    await expect(download).rejects.toThrow('ImageNotFound');
    expect(await readdir(directory)).toEqual(['disk.info']);
    expect(await count()).toEqual(counted);
  });

  test('leaves nothing behind if Nova dies, and serves an ordinary download on the next attempt', async () => {
    const snapshot = await shelve();
    const directory = await beginSpawn(snapshot.instance);
    const lock = await acquireLock(baseFileOf(snapshot), { clock: systemClock, signal });
    const url = `${host.node().url}/v2/images/${snapshot.id}`;
    const headers = { 'x-auth-token': site.tenant.token, 'x-openstack-request-id': 'req-1' };
    expect(await (await fetch(url, { headers })).json()).not.toHaveProperty('os_hash_value');
    const dying = new AbortController();
    await fetch(`${url}/file`, { headers, signal: dying.signal });
    dying.abort();
    await lock[Symbol.asyncDispose]();
    await expect.poll(() => readdir(directory)).toEqual(['disk.info']);
    await unshelve(snapshot);
    await expect.poll(count).toEqual({ ...counted, downloaded: counted.downloaded + 1 });
  });

  const startChangedNova = async (change: string) => {
    const nova = await startNova({ NOVA_CHANGE: change, WRITER_PID: `${host.writer().pid}` });
    return { unshelve: (snapshot: SiteSnapshot) => unshelve(snapshot, { nova }), stop: () => nova.stop() };
  };

  test('keeps preparing disks if a user deletes two snapshots while Nova inspects them', async () => {
    const changed = await startChangedNova('delete_after_download');
    for (const shelved of [await shelve(), await shelve()])
      await expect(changed.unshelve(shelved)).rejects.toThrow('could not be found');
    expect(await count()).toMatchObject({ prepared: counted.prepared });
    await shelveAndUnshelve();
    await expect.poll(count).toMatchObject({ prepared: counted.prepared + 1 });
  });

  test('keeps preparing disks if Nova refuses two snapshots because the user asked for a trusted signature', async () => {
    const changed = await startChangedNova('trust_certificates');
    const [refused, other] = [await shelve(), await shelve()];
    for (const shelved of [refused, other]) {
      await expect(changed.unshelve(shelved)).rejects.toThrow(/signature/i);
      await expect.poll(() => readdir(join(instances, shelved.instance))).toEqual(['disk.info']);
    }
    await unshelve(refused);
    await expect.poll(count).toEqual({ ...counted, prepared: counted.prepared + 1 });
  });

  test('completes an unshelve whose disk writer freezes after the download was replaced', async () => {
    const changed = await startChangedNova('freeze_writer');
    await changed.unshelve(await shelve());
    await expect.poll(count).toEqual({ ...counted, prepared: counted.prepared + 1 });
  });

  test("completes an unshelve whose base file Nova's cache manager deletes before the rebase", async () => {
    for (const name of await readdir(instances)) if (UUID.test(name)) await host.deleteInstance(name);
    const changed = await startChangedNova('clean_after_download');
    const { path, calls } = await changed.unshelve(await shelve());
    expect(calls).not.toContain('qemu-img create disk');
    expect(await readBackingFile(path)).toBe(baseFileOf(base));
  });

  test('stops preparing disks and warns once Nova has rejected two, until nova-compute restarts', async () => {
    const changed = await startChangedNova('require_glance_size');
    const expectStopped = async (isStopped: boolean): Promise<void> => {
      const metrics = () => host.node().client.call(showMetrics);
      await expect.poll(metrics).toContain(`quarry_nova_rejects_files ${Number(isStopped)}\n`);
      const { findings } = await host.node().client.call(examineHost, { isThorough: false });
      expect(findings.filter(({ message }) => message.includes('Nova rejected'))).toHaveLength(Number(isStopped));
    };
    for (const cause of ['earlier-failure', 'nova-rejects']) {
      const shelved = await shelve();
      await expect(changed.unshelve(shelved)).rejects.toThrow('wrong size');
      await expectStopped(cause === 'nova-rejects');
      // A real Nova deletes the instance's directory before the next attempt. Here, the disk writer deletes the disk.
      await expect.poll(() => readdir(join(instances, shelved.instance))).not.toContain('disk');
      await changed.unshelve(shelved);
      await expectSlow(shelved, cause, "Quarry's");
    }
    await expect.poll(count).toEqual({ ...counted, downloaded: counted.downloaded + 2 });

    await restartWriter('qcow2');
    await restartNode();
    await expectStopped(true);
    const status = await host.run('status');
    expect(status.out).toContain('Nova rejected');
    const shelved = await shelve();
    await changed.unshelve(shelved);
    await expectSlow(shelved, 'nova-rejects', 'until nova-compute restarts');

    await changed.stop();
    await shelveAndUnshelve();
    await expect.poll(count).toEqual({ prepared: 1, downloaded: 1 });
    await expectStopped(false);
  });

  test('stops preparing disks if Nova accepts the base files but deletes two disks', async () => {
    const changed = await startChangedNova('refuse_foreign_disk');
    for (const shelved of [await shelve(), await shelve()])
      await expect(changed.unshelve(shelved)).rejects.toThrow('foreign disk');
    const findings = async () => JSON.stringify(await host.node().client.call(examineHost, { isThorough: false }));
    await expect.poll(findings).toContain('Nova rejected');
    const shelved = await shelve();
    await changed.unshelve(shelved);
    await expectSlow(shelved, 'nova-rejects', 'until nova-compute restarts');
    await changed.stop();
    await shelveAndUnshelve();
  });

  test("reports a slow unshelve if Nova's policy hides the instance, and warns until a disk is prepared", async () => {
    site.apiChanges.status = 403;
    await expectSlow(await shelveAndUnshelve(), 'nova-access', "Nova's policy forbids the request");
    expect(await findWarnings()).toEqual([expect.stringContaining('HTTP 403')]);
    expect(await host.node().client.call(showMetrics)).toContain('slow_unshelves_total{cause="nova-access"} 1\n');
    const seederNamesHost = async (): Promise<boolean> => {
      const { findings } = await seeder.member().client.call(examineHost, { isThorough: false });
      return findings.some(({ cause, hosts }) => cause === 'nova-access' && hosts?.length === 1);
    };
    await until(seederNamesHost);
    site.apiChanges.status = undefined;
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
    else await host.writer().stop();
    const snapshot = await shelve();
    const directory = await beginSpawn(snapshot.instance);
    const path = join(site.root, 'snapshot');
    await site.novaOn(host).download(snapshot.id, path);
    expect((await readFile(path)).equals(await readFile(snapshot.path))).toBe(true);
    expect(existsSync(join(directory, 'disk'))).toBe(false);
    await expect.poll(count).toEqual({ ...counted, downloaded: counted.downloaded + 1 });
    if (imagesType === undefined) await expectSlow(snapshot, 'writer', `${host.directory}-writer.sock`);
    else await expectSlow(snapshot, 'nova-settings', `images_type is ${imagesType}`);
  });

  test('reports a slow unshelve if raw images are disabled on the seeder', async () => {
    await restartWriter('qcow2');
    await seeder.kill('SIGTERM');
    await seeder.start(['--raw-images', 'false']);
    await until(async () => (await host.node().client.call(showStatus)).tracker?.peer === seeder.id);
    await expectSlow(await shelveAndUnshelve(), 'seeder-settings', 'seeder.rawImages is off');
  });

  test('reports a slow unshelve due to a wrong host name, which a seeder can explain after the host restarts', async () => {
    await restartWriter('qcow2');
    site.apiChanges.server = { tenant_id: 'p', hostId: createHash('sha224').update('pc1.example').digest('hex') };
    const snapshot = await shelveAndUnshelve();
    await expectSlow(snapshot, 'host-name', 'whose name is not');
    await restartNode();
    expect(await findWarnings()).toContainEqual(expect.stringContaining('whose name is not'));
    const args = ['explain', `${snapshot.id}@${host.node().id}`, '--data', seeder.directory];
    await until(async () => (await site.cluster.run(...args)).out.includes('Fix: Start the disk writer with'));
    await restartWriter('qcow2', undefined, ['host=c1.example']);
    const { findings } = await host.node().client.call(examineHost, { isThorough: false });
    expect(JSON.stringify(findings)).not.toContain('whose name is not');
  });

  test('reports a slow unshelve if nova.url does not point to the Nova API', async () => {
    await restartNode('--unshelve-nova', `${site.novaUrl}/wrong`);
    await expectSlow(await shelveAndUnshelve(), 'nova-url', 'is not version 2.1 of the Nova API');
  });
});
