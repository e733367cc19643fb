// Tests the disk writer's real server and client over a socket, with real files.
import { execFileSync } from 'node:child_process';
import { existsSync } from 'node:fs';
import { chmod, chown, readlink, truncate, utimes } from 'node:fs/promises';
import { appendFile, mkdir, open as openFile, readFile, rename, rm, stat, symlink, writeFile } from 'node:fs/promises';
import type { FileHandle } from 'node:fs/promises';
import type { Server } from 'node:http';
import { hostname } from 'node:os';
import { basename, dirname, join } from 'node:path';
import { createDirectoryOperations, createVirtualClock, silentLogger, systemClock } from '@quarry/runtime';
import { afterEach, beforeEach, expect, onTestFinished, test, vi } from 'vitest';
import { readBackingFile } from '../../../test/oracle/disk-files.ts';
import { describeWith } from '../../../test/setup/describe-with.ts';
import { closeServer, listenOn } from '../../daemon/src/control/sockets.ts';
import { checkClones } from '../src/doctor/check-clones.ts';
import type { NovaInstance } from '../src/nova-api.ts';
import { NovaError } from '../src/nova-error.ts';
import { createWriterClient } from '../src/writer/writer-client.ts';
import { lockPathOf, withNovaLock } from '../src/writer/nova-locks.ts';
import { openDiskWriter } from '../src/writer/open-disk-writer.ts';
import type { WriterProcess } from '../src/writer/open-disk-writer.ts';
import type { NewDisk, DiskWriter } from '../src/writer/disk-writer.ts';
import { createWriterServer } from '../src/writer/writer-server.ts';
import {
  createNovaHost,
  batchesOf,
  flatDiskOf,
  instance,
  baseImage,
  placementOf,
  writerDeps,
  qcow2Of,
  request,
  snapshot,
  unshelving,
} from './support/nova-host.ts';
import type { NovaHost } from './support/nova-host.ts';

const download = { snapshot, instance };
const raw = Buffer.alloc(3 * 2 ** 20, 'the disk of an instance ');

let host: NovaHost;
let server: Server;
let worker: WriterProcess;
let writer: DiskWriter;
let part: string;
let showInstance: () => Promise<NovaInstance | undefined>;

async function open(overrides: Partial<NovaHost['nova']> = {}, clock = systemClock): Promise<void> {
  if (server) await closeServer(server);
  await worker?.close();
  worker = openDiskWriter(
    { ...host.nova, ...overrides },
    { clock, logger: silentLogger, api: { ...writerDeps.api, show: () => showInstance() } },
  );
  await worker.recover();
  server = createWriterServer(worker, silentLogger);
  const socketPath = join(host.nova.instancesPath, 'socket');
  await rm(socketPath, { force: true });
  await listenOn(server, socketPath);
  writer = createWriterClient({ socketPath });
}

beforeEach(async () => {
  host = await createNovaHost();
  part = `${host.base(snapshot)}.part`;
  showInstance = async () => unshelving;
  await open();
});
afterEach(async () => {
  await closeServer(server);
  await worker.close();
  await host.remove();
});

type Batches = ReturnType<typeof batchesOf>;
const NONE = new Uint32Array();
const noBatches = (): Batches => batchesOf(new Uint8Array());

const placeWith = async (
  changes: Partial<NewDisk>,
  bytes: Buffer = raw,
  onBuilt = () => host.download(),
): ReturnType<DiskWriter['place']> => {
  const placement = { ...(await placementOf(host.nova, bytes)), disk: { ...flatDiskOf(bytes), ...changes } };
  return await writer.place(placement, { onBuilt: () => void onBuilt() });
};
const place = async (): Promise<void> => void (await placeWith({}));
const inspectBase = () => writer.inspectBase({ image: snapshot, request });
const lockSnapshot = async (): Promise<void> => void (await host.lock(snapshot));

/** Expects nothing to remain of a failed preparation once Nova has requested the image again. */
const expectNothingLeft = (): Promise<void> =>
  expect.poll(() => inspectBase().then(() => host.files())).toEqual([`${instance}/disk.info`, 'socket']);

const qemuImg = (...args: string[]): string => execFileSync('qemu-img', args, { encoding: 'utf8', stdio: 'pipe' });

/** Restarts the disk writer, and advances the clock past the time that Nova has to rebase the disk. */
async function advancePastRebase(): Promise<void> {
  const clock = createVirtualClock();
  await open({}, clock);
  const findMarks = async () => (await host.files()).filter((path) => path.includes('disk.quarry'));
  await expect.poll(() => clock.advance(600_000).then(findMarks)).toEqual([]);
}

describeWith(['qemu-utils', 'python3'], 'preconditions for preparing a disk', () => {
  beforeEach(lockSnapshot);

  test('prepares a disk only while Nova is creating one and has not started its own download', async () => {
    expect(await writer.inspectDisks(download)).toMatchObject({ isSpawning: false });
    await expect(place()).rejects.toThrow('not creating a disk');
    await host.spawn();
    expect(await writer.inspectDisks(download)).toEqual({ isSpawning: true, suspects: [] });
    expect(await inspectBase()).toMatchObject({ host: hostname() });
    await writeFile(part, 'a download by Nova');
    await expect(place()).rejects.toThrow('another download of this image already has a file in _base');
    await rename(part, host.base(snapshot));
    expect(await writer.inspectDisks(download)).toMatchObject({ isSpawning: false });
    await expect(place()).rejects.toMatchObject({ code: 'WRITER_REFUSED' });
  });

  test.for(['raw', 'flat', 'rbd', 'lvm'])('refuses to prepare a disk if images_type is %s', async (imagesType) => {
    await open({ imagesType });
    await host.spawn();
    const obstacle = `images_type is ${imagesType}`;
    expect(await inspectBase()).toMatchObject({ obstacle });
    await expect(place()).rejects.toMatchObject({ code: 'WRITER_REFUSED', message: obstacle });
    await expect(writer.inspectBaseImage({ image: baseImage })).rejects.toThrow(obstacle);
    expect((await writer.status()).problems.map(({ message }) => message)).toEqual([obstacle]);
  });

  test('refuses to prepare a disk if disk.info lists another format, regardless of the configuration', async () => {
    await host.spawn('raw');
    expect(await writer.inspectDisks(download)).toMatchObject({ obstacle: 'Nova is creating the disk as raw' });
    await expect(place()).rejects.toThrow('as raw');
  });

  test("refuses to prepare a disk if the instance's directory is a symlink to another location", async () => {
    const elsewhere = `${host.nova.instancesPath}-elsewhere`;
    await host.spawn();
    await rename(dirname(host.disk), elsewhere);
    await symlink(elsewhere, dirname(host.disk));
    onTestFinished(() => rm(elsewhere, { recursive: true }));
    await expect(place()).rejects.toThrow('is outside instances_path');
  });

  test('refuses to prepare a disk if disk.info lists two paths for it', async () => {
    await host.spawn();
    await writeFile(`${host.disk}.info`, JSON.stringify({ [host.disk]: 'qcow2', [`/old/${instance}/disk`]: 'qcow2' }));
    await expect(place()).rejects.toThrow('not creating a disk');
  });

  test('reports a base image that Nova is writing as locked, unless that download may be waiting for this one', async () => {
    const unlock = await host.lock(baseImage);
    expect(await writer.inspectBaseImage({ image: baseImage })).toEqual({ kind: 'locked' });
    await open({ limitsDownloads: true });
    await expect(writer.inspectBaseImage({ image: baseImage })).rejects.toThrow('may be waiting for this one');
    await writeFile(host.base(baseImage), raw);
    expect(await writer.inspectBaseImage({ image: baseImage })).toEqual({ kind: 'locked' });
    await unlock();
    expect(await writer.inspectBaseImage({ image: baseImage })).toMatchObject({ kind: 'file' });
  });

  test('rejects any image or instance ID that is not a UUID', async () => {
    await host.spawn();
    const bad = { code: 'WRITER_BAD_REQUEST' };
    for (const id of ['..', '../../etc', '', `${instance}/..`, `${instance}\n`, `${instance}\0`, '%2e%2e', '_base']) {
      for (const name of ['snapshot', 'instance'])
        await expect(writer.inspectDisks({ ...download, [name]: id })).rejects.toMatchObject(bad);
      for (const name of ['instance', 'baseImage']) await expect(placeWith({ [name]: id })).rejects.toMatchObject(bad);
      await expect(writer.inspectBaseImage({ image: id })).rejects.toMatchObject(bad);
      await expect(writer.checkLink({ image: id, lazyName: '', mayRemove: true })).rejects.toMatchObject(bad);
      await expect(writer.setAside(id, {})).rejects.toMatchObject(bad);
    }
    await expectNothingLeft();
  });
});

describeWith(['qemu-utils', 'python3'], 'DiskWriter.place with a disk', () => {
  beforeEach(() => host.spawn().then(lockSnapshot));

  test("gives the disk the usual file mode, and replaces Nova's download with the real snapshot", async () => {
    await place();
    expect((await readFile(part)).equals(raw)).toBe(true);
    expect((await stat(host.disk)).mode & 0o777).toBe((await stat(`${host.disk}.info`)).mode & 0o644);
    await open();
    expect(await inspectBase()).toMatchObject({ stage: 'placed' });
    expect((await writer.inspectDisks(download)).suspects).toEqual([]);
  });

  test.for(['640', '600'])("gives the disk Nova's group, and mode %s if Nova's umask requires it", async (octal) => {
    const mode = Number.parseInt(octal, 8);
    const gid = process.getuid?.() === 0 ? 42436 : (await stat(`${host.disk}.info`)).gid;
    await chmod(`${host.disk}.info`, mode);
    await chown(`${host.disk}.info`, -1, gid);
    await place();
    expect(await stat(host.disk)).toMatchObject({ gid, mode: 0o100000 | mode });
  });

  test('makes doctor report that preallocated disks are not cloned', async () => {
    await open({ preallocates: true });
    const { instancesPath } = host.nova;
    const directories = { cacheDirectory: instancesPath, novaDirectory: instancesPath };
    const findings = await checkClones({ directoryOperations: createDirectoryOperations(), writer }, directories, {});
    expect(findings).toMatchObject([{ level: 'ok', message: expect.stringContaining('preallocate_images') }]);
  });

  test('writes a disk without waiting for other disks that have stalled', async () => {
    const resumed = Promise.withResolvers<void>();
    const placeNumber = async (number: number, pause?: Promise<void>): Promise<void> => {
      const [image, id] = [`${snapshot.slice(0, -2)}${number}`, `${instance.slice(0, -2)}${number}`];
      const path = join(host.nova.instancesPath, id, 'disk');
      await mkdir(dirname(path));
      await writeFile(`${path}.info`, JSON.stringify({ [path]: 'qcow2' }));
      await host.lock(image);
      const own = Buffer.alloc(2 ** 19, `the disk of instance ${number} `);
      async function* batches(): Batches {
        let parts = 0;
        for await (const each of batchesOf(own)) {
          if ((parts += 1) === 2) await pause;
          yield each;
        }
      }
      const disk = { ...flatDiskOf(own), instance: id, batches: batches() };
      const onBuilt = (): void => void writeFile(`${host.base(image)}.part`, '');
      await writer.place({ ...(await placementOf(host.nova, own, `${number}.taken`)), image, disk }, { onBuilt });
      expect((await readFile(path)).equals(qcow2Of(own))).toBe(true);
    };
    const stalled = Array.from({ length: 5 }, (_, i) => placeNumber(10 + i, resumed.promise));
    await Promise.all(Array.from({ length: 3 }, (_, i) => placeNumber(20 + i)));
    resumed.resolve();
    await Promise.all(stalled);
  });

  test('does not overwrite a disk that Nova created in the meantime', async () => {
    const onBuilt = (): Promise<void> => writeFile(host.disk, 'written by Nova').then(() => host.download());
    await expect(placeWith({}, raw, onBuilt)).rejects.toThrow('EEXIST');
    expect(await readFile(host.disk, 'utf8')).toBe('written by Nova');
  });

  test('refuses a disk if another download starts in the meantime, and leaves that download intact', async () => {
    async function* batches(): Batches {
      yield* batchesOf(raw);
      await writeFile(part, 'written by Nova');
    }
    await expect(placeWith({ batches: batches() })).rejects.toThrow('another download');
    await inspectBase();
    expect(await readFile(part, 'utf8')).toBe('written by Nova');
  });

  test("leaves no disk if its data is truncated, and rejects with the data source's error if there is one", async () => {
    const short = raw.subarray(0, 4 * 65536);
    async function* batches(): Batches {
      yield* batchesOf(short);
      throw new Error('no peer has the rest');
    }
    await expect(placeWith({ batches: batches() })).rejects.toThrow('no peer has the rest');
    await expectNothingLeft();
    await expect(placeWith({ batches: batchesOf(short) })).rejects.toThrow('is truncated');
    await expectNothingLeft();
  });

  test.for([
    ['clusters out of order', Uint32Array.of(1, 0), 2 * 65536],
    ['a duplicate cluster', Uint32Array.of(1, 1), 2 * 65536],
    ['a cluster outside the disk', Uint32Array.of(48), 65536],
    ['more clusters than the disk has', new Uint32Array(49), 0],
    ['too much data', Uint32Array.of(0), 65537],
    ['a range that ends mid-cluster', Uint32Array.of(0), 65535],
  ] as const)('rejects a disk request with %s', async ([, data, bytes]) => {
    const placing = placeWith({ data, batches: batchesOf(raw.subarray(0, bytes)) });
    await expect(placing).rejects.toMatchObject({ code: 'WRITER_BAD_REQUEST' });
    await expectNothingLeft();
  });

  test('does not create a disk on a base image that Nova deleted in the meantime', async () => {
    await expect(placeWith({ baseImage })).rejects.toThrow('has deleted the base image');
    await expectNothingLeft();
  });

  test('leaves no disk if syncing it fails', async () => {
    await using handle = await openFile(host.nova.instancesPath);
    using sync = vi.spyOn(Object.getPrototypeOf(handle) as FileHandle, 'sync');
    async function* batches(): Batches {
      yield* batchesOf(raw);
      sync.mockRejectedValueOnce(new Error('EIO'));
    }
    await expect(placeWith({ batches: batches() })).rejects.toThrow('EIO');
    await expectNothingLeft();
  });

  test('leaves no disk, and only an unreadable download file, if Nova never opens that file', async () => {
    const clock = createVirtualClock();
    await open({}, clock);
    let failure: unknown;
    placeWith({}, raw, async () => {}).catch((error: unknown) => (failure = error));
    await expect.poll(() => clock.advance(30_000).then(() => failure)).toMatchObject({ code: 'WRITER_NO_DOWNLOAD' });
    expect((await stat(part)).mode & 0o777).toBe(0o200);
    await expectNothingLeft();
  });

  const startingWith = (text: string, at = 0): Buffer => Buffer.from(raw).fill(text, at, at + text.length, 'latin1');
  const descriptor = '# x\nversion=1\nCID=fffffffe\ncreateType="monolithicFlat"\nRW 128 FLAT "/etc/passwd" 0\n';
  test.for([
    ['is not a whole number of sectors', raw.subarray(1), 'invalid disk size'],
    ['contains another qcow2 file', qcow2Of(raw), 'format qcow2'],
    ['contains a VMDK descriptor', startingWith(descriptor), 'format vmdk'],
    ['contains an ISO image', startingWith('CD001', 32_769), 'format iso'],
    [
      'contains a format that only qemu-img detects',
      startingWith('#!/bin/sh\n#V2.0 Format\nmodprobe cloop file=$0 && mount -r -t iso9660 /dev/cloop $1\n'),
      'cloop|block.size',
    ],
  ] as const)('refuses to prepare a disk from a snapshot that %s', async ([, bytes, reason]) => {
    await expect(placeWith({}, bytes)).rejects.toThrow(new RegExp(reason));
    await expectNothingLeft();
  });

  test("records Nova's path to the backing file, and flattens the disk although the disk writer sees another path", async () => {
    await writeFile(`${host.disk}.info`, JSON.stringify({ [`/in/container/${instance}/disk`]: 'qcow2' }));
    await writeFile(host.base(baseImage), raw);
    await placeWith({ baseImage, data: NONE, batches: noBatches() });
    await worker.close();
    const link = await readBackingFile(host.disk);
    expect(dirname(link)).toBe(`/in/container/${instance}`);
    const target = await readlink(join(dirname(host.disk), basename(link)));
    expect(target).toBe(`/in/container/_base/${basename(host.base(baseImage))}`);
    await rename(part, host.base(snapshot));
    await advancePastRebase();
    expect(qemuImg('compare', host.disk, host.base(snapshot))).toContain('identical');
  });

  test('refuses a base file that the daemon still has open for writing', async () => {
    const clock = createVirtualClock();
    await open({}, clock);
    const placement = await placementOf(host.nova, raw);
    await using _kept = await openFile(join(host.nova.baseDirectory, 'quarry', placement.name), 'r+');
    let failure: unknown;
    writer.place(placement).catch((error: unknown) => (failure = error));
    const refusal = { message: expect.stringContaining('still open for writing') };
    await expect.poll(() => clock.advance(30_000).then(() => failure)).toMatchObject(refusal);
    await expectNothingLeft();
  });

  test('keeps a disk that Nova has written to, even if the snapshot download then fails', async () => {
    await place();
    await writeFile(host.disk, 'QFI', { flag: 'r+' });
    await rm(part);
    await open();
    await expect.poll(() => host.files()).toEqual([`${instance}/disk`, `${instance}/disk.info`, 'socket']);
  });

  test('deletes the disk if Nova abandons the download, and does not prepare that snapshot again', async () => {
    await place();
    await rm(part);
    await expectNothingLeft();
    expect(await inspectBase()).toMatchObject({ obstacle: expect.stringContaining('earlier attempt') });
  });

  test('keeps the disk once Nova has accepted the snapshot, because Nova would otherwise boot an empty disk', async () => {
    await place();
    await rename(part, host.base(snapshot));
    await expect.poll(() => existsSync(`${host.disk}.quarry-unused`)).toBe(false);
    await rm(host.base(snapshot));
    await open();
    await worker.close();
    expect(existsSync(host.disk)).toBe(true);
  });

  test.for([false, true])(
    'keeps the user-specified backing file only if Nova rebases the disk (rebased: %s)',
    async (isRebased) => {
      await writeFile(host.base(baseImage), raw);
      await placeWith({ baseImage, data: NONE, batches: noBatches() });
      await worker.close();
      await rename(part, host.base(snapshot));
      execFileSync('fallocate', ['-n', '-l', '4M', host.disk]); // as Nova does with preallocate_images = space
      qemuImg('resize', '-q', host.disk, '1G');
      if (isRebased) qemuImg('rebase', '-b', host.base(baseImage), '-F', 'raw', host.disk);
      await advancePastRebase();
      expect(qemuImg('info', host.disk).includes('backing file')).toBe(isRebased);
      expect(qemuImg('compare', host.disk, host.base(snapshot))).toContain('identical');
      expect((await host.files()).filter((path) => path.startsWith(instance))).toEqual([
        `${instance}/disk`,
        `${instance}/disk.info`,
      ]);
    },
  );

  test('uses a unique backing file name until Nova rebases the disk', async () => {
    await writeFile(host.base(baseImage), raw);
    await placeWith({ baseImage, data: NONE, batches: noBatches() });
    await rename(part, host.base(snapshot));
    await open(); // a restart must keep the link
    // Nova's `_create_images_and_backing` stores the instance's own image in `_base` under this name.
    expect(basename(await readBackingFile(host.disk))).not.toMatch(/^[0-9a-f]{40}$/);
    expect(await writer.findInstances(baseImage)).toEqual([instance]);
    expect(qemuImg('compare', host.disk, host.base(snapshot))).toContain('identical');
  });

  test("marks an old base file as used, so that Nova's cache manager keeps it until the rebase", async () => {
    await writeFile(host.base(baseImage), raw);
    await utimes(host.base(baseImage), 0, 0);
    await placeWith({ baseImage, data: NONE, batches: noBatches() });
    expect((await stat(host.base(baseImage))).mtimeMs).toBeGreaterThan(Date.now() - 3_600_000);
  });

  test.for([false, true])('keeps the disk readable if the base file is deleted (writer stopped: %s)', async (stops) => {
    await writeFile(host.base(baseImage), raw);
    await placeWith({ baseImage, data: NONE, batches: noBatches() });
    await rename(part, host.base(snapshot));
    if (stops) await worker.close();
    await rm(host.base(baseImage));
    if (stops) await open();
    await expect.poll(() => qemuImg('compare', host.disk, host.base(snapshot))).toContain('identical');
    await advancePastRebase();
    expect(qemuImg('info', host.disk)).not.toContain('backing file');
    expect(qemuImg('compare', host.disk, host.base(snapshot))).toContain('identical');
  });

  test("lets Nova's rebase skip the comparison of the old and new backing files", async () => {
    await writeFile(host.base(baseImage), raw);
    await placeWith({ baseImage, data: NONE, batches: noBatches() });
    await truncate(host.base(baseImage), 2 ** 28);
    qemuImg('resize', '-q', host.disk, '256M');
    const script = 'qemu-img rebase -F raw -b "$0" "$1" && cat /proc/$$/io';
    const counts = execFileSync('sh', ['-c', script, host.base(baseImage), host.disk], { encoding: 'utf8' });
    expect(Number(/rchar: (\d+)/.exec(counts)?.[1])).toBeLessThan(raw.length);
  });

  test('deletes the backing link together with the disk if Nova abandons the download', async () => {
    await writeFile(host.base(baseImage), raw);
    await placeWith({ baseImage, data: NONE, batches: noBatches() });
    await rm(host.base(baseImage));
    await rm(part);
    await expectNothingLeft();
  });
});

describeWith(['qemu-utils', 'python3'], 'a disk with a backing file chosen by the daemon', () => {
  beforeEach(() => Promise.all([host.spawn(), lockSnapshot(), writeFile(host.base(baseImage), raw)]));
  const expectRefusal = async (batches = noBatches()): Promise<void> => {
    await expect(placeWith({ baseImage, data: NONE, batches })).rejects.toMatchObject({ code: 'WRITER_REFUSED' });
    expect(await host.files()).toEqual([`_base/${basename(host.base(baseImage))}`, `${instance}/disk.info`, 'socket']);
  };

  test.for([
    ['a new instance', { vmState: 'building' }],
    ['a rebuild or an evacuation', { vmState: 'active', taskState: 'rebuild_spawning' }],
    ['a failed unshelve', { taskState: undefined }],
    ['an unshelve from another snapshot', { image: baseImage }],
    ['an unshelve on another host', { hostId: 'ab'.repeat(28) }],
    ['an unshelve without a host', { hostId: '' }],
    ['a flavor that is too small', { flavorGiB: 1 / 1024 }],
    ['no such instance', undefined],
  ] as const)('refuses a disk with a backing file if Nova reports %s', async ([, changes]) => {
    showInstance = async () => changes && { ...unshelving, ...changes };
    await expectRefusal();
  });

  test('refuses a disk with a backing file if the daemon delays its data until the unshelve is over', async () => {
    async function* batches(): Batches {
      yield [];
      await expect.poll(() => existsSync(`${host.disk}.quarry`)).toBe(true);
      showInstance = async () => ({ ...unshelving, vmState: 'active' });
    }
    await expectRefusal(batches());
  });

  test.for([
    [401, 'token'],
    [503, 'busy'],
    [500, 'other'],
  ] as const)(
    'writes only the base file and leaves the disk to Nova if the Nova API responds with %i',
    async ([status, kind]) => {
      showInstance = () => Promise.reject(new NovaError('NOVA_API_REFUSED', 'no response', { details: { status } }));
      expect(await placeWith({ baseImage, data: NONE, batches: noBatches() })).toEqual({ kind, reason: 'no response' });
      expect((await host.files()).filter((path) => path.startsWith(instance))).toEqual([`${instance}/disk.info`]);
      expect((await readFile(part)).equals(raw)).toBe(true);
    },
  );
});

describeWith(['python3'], 'stale disks from failed unshelves', () => {
  const expectToStay = async (): Promise<void> => {
    await expect(writer.setAside(instance, {})).rejects.toMatchObject({ code: 'WRITER_REFUSED' });
    expect(existsSync(host.disk)).toBe(true);
  };
  beforeEach(async () => {
    await host.spawn();
    await writeFile(host.disk, 'old');
  });

  test('suspects the disk of an unrelated instance only if Nova has never booted it', async () => {
    expect((await writer.inspectDisks({ snapshot })).suspects).toEqual([instance]);
    await writeFile(join(dirname(host.disk), 'console.log'), '');
    expect((await writer.inspectDisks({ snapshot })).suspects).toEqual([]);
    expect((await writer.inspectDisks(download)).suspects).toEqual([instance]);
  });

  test('moves each stale disk aside under a unique name and preserves its data', async () => {
    await lockSnapshot();
    await writer.setAside(instance, {});
    expect(await writer.inspectDisks(download)).toEqual({ isSpawning: true, suspects: [] });
    await writeFile(host.disk, 'newer');
    showInstance = async () => ({ ...unshelving, taskState: undefined });
    await Promise.all([writer.setAside(instance, {}), writer.setAside(instance, {})]);
    expect(await readFile(`${host.disk}.quarry-stale`, 'utf8')).toBe('old');
    expect(await readFile(`${host.disk}.quarry-stale-2`, 'utf8')).toBe('newer');
  });

  test("does not move a disk aside unless Nova holds the snapshot's lock, even if the disk writer holds it", async () => {
    await expectToStay();
    await withNovaLock(host.nova, host.base(snapshot), expectToStay);
  });

  test('does not move aside a disk that Nova created after an earlier download of the snapshot', async () => {
    await lockSnapshot();
    const { birthtimeMs } = await stat(lockPathOf(host.nova, host.base(snapshot)));
    const makeDisk = async (): Promise<number> => {
      await rm(host.disk);
      await writeFile(host.disk, 'created by this unshelve');
      return (await stat(host.disk)).birthtimeMs;
    };
    await expect.poll(makeDisk).toBeGreaterThan(birthtimeMs);
    await expectToStay();
  });

  test.for(['active', 'stopped', 'shelved', 'error', undefined])(
    'does not move a disk aside if Nova reports the instance state %s',
    async (state) => {
      await lockSnapshot();
      showInstance = async () => (state === undefined ? undefined : { ...unshelving, vmState: state });
      await expectToStay();
    },
  );

  test.for(['modifies the disk', 'finishes the download'])(
    'does not move a disk aside if Nova %s during the check',
    async (what) => {
      await lockSnapshot();
      showInstance = () =>
        appendFile(what.endsWith('disk') ? host.disk : host.base(snapshot), 'new').then(() => unshelving);
      await expectToStay();
    },
  );
});
