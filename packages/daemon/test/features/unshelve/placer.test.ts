// The placer's own server and client on a socket, with real files.
import { existsSync } from 'node:fs';
import { appendFile, mkdir, open as openFile, readFile, rename, rm, stat, symlink, writeFile } from 'node:fs/promises';
import type { FileHandle } from 'node:fs/promises';
import type { Server } from 'node:http';
import { dirname, join } from 'node:path';
import { createVirtualClock, silentLogger, systemClock } from '@quarry/runtime';
import { afterEach, beforeEach, describe, expect, onTestFinished, test, vi } from 'vitest';
import { describeWith } from '../../../../../test/setup/describe-with.ts';
import { closeServer, listenOn } from '../../../src/control/sockets.ts';
import { createPlacerClient } from '../../../src/features/unshelve/placer-client.ts';
import { openPlacer } from '../../../src/features/unshelve/placer/open-placer.ts';
import type { PlacerProcess } from '../../../src/features/unshelve/placer/open-placer.ts';
import type { Placement, Placer } from '../../../src/features/unshelve/placer/placer.ts';
import { createPlacerServer } from '../../../src/features/unshelve/placer/run-placer.ts';
import { bytesOf, createNovaHost, instance, original, placementOf, qcow2Of, snapshot } from './nova-host.ts';
import type { NovaHost } from './nova-host.ts';

const download = { snapshot, instance, original };
const raw = Buffer.alloc(3 * 2 ** 20, 'the disk of an instance ');
const file = qcow2Of(raw);

let host: NovaHost;
let server: Server;
let worker: PlacerProcess;
let placer: Placer;
let part: string;

async function open(overrides: Partial<NovaHost['nova']> = {}, clock = systemClock): Promise<void> {
  if (server) await closeServer(server);
  await worker?.close();
  worker = openPlacer({ ...host.nova, ...overrides }, { clock, logger: silentLogger });
  await worker.recover();
  server = createPlacerServer(worker, silentLogger);
  const socketPath = join(host.nova.instancesPath, 'socket');
  await rm(socketPath, { force: true });
  await listenOn(server, socketPath);
  placer = createPlacerClient({ socketPath });
}

beforeEach(async () => {
  host = await createNovaHost();
  part = `${host.base(snapshot)}.part`;
  await open();
});
afterEach(async () => {
  await closeServer(server);
  await worker.close();
  await host.remove();
});

const place = (sent = file, changes: Partial<Placement> = {}, bytes = bytesOf(sent)): Promise<void> =>
  placer.place({ ...placementOf(sent), ...changes }, bytes, { onBuilt: () => void host.download() });

/** After Nova has asked for the image again, nothing of a failed preparation is left. */
const expectNothingLeft = (): Promise<void> =>
  expect.poll(() => placer.look(download).then(() => host.files())).toEqual([`${instance}/disk.info`, 'socket']);

describeWith(['qemu-utils'], 'many snapshots at once', () => {
  test('share a few threads, get their own bytes, and do not wait for snapshots that stall', async () => {
    let threads = 0;
    const count = (): void => void (threads += 1);
    process.on('worker', count);
    onTestFinished(() => void process.off('worker', count));
    const resumed = Promise.withResolvers<void>();
    const placeNumber = async (number: number, pause?: Promise<void>): Promise<void> => {
      const ids = { snapshot: `${snapshot.slice(0, -2)}${number}`, instance: `${instance.slice(0, -2)}${number}` };
      const disk = join(host.nova.instancesPath, ids.instance, 'disk');
      await mkdir(dirname(disk));
      await writeFile(`${disk}.info`, JSON.stringify({ [disk]: 'qcow2' }));
      const own = Buffer.alloc(2 ** 19, `the disk of instance ${number} `);
      const sent = qcow2Of(own);
      const bytes = async function* (): AsyncGenerator<Uint8Array> {
        let parts = 0;
        for await (const each of bytesOf(sent)) {
          if ((parts += 1) === 6) await pause;
          yield each;
        }
      };
      const ownPart = `${host.base(ids.snapshot)}.part`;
      await placer.place({ ...placementOf(sent), ...ids }, bytes(), { onBuilt: () => void writeFile(ownPart, '') });
      expect((await readFile(ownPart)).equals(own)).toBe(true);
    };
    const stalled = Array.from({ length: 10 }, (_, i) => placeNumber(10 + i, resumed.promise));
    await expect.poll(() => threads, { timeout: 30_000 }).toBeGreaterThan(0);
    await Promise.all(Array.from({ length: 10 }, (_, i) => placeNumber(20 + i)));
    resumed.resolve();
    await Promise.all(stalled);
    expect(threads).toBeLessThanOrEqual(3);
  });
});

describe('whether a disk can be prepared', () => {
  test('depends on what Nova is doing', async () => {
    expect(await placer.look(download)).toMatchObject({ isSpawning: false });
    await host.spawn();
    expect(await placer.look(download)).toEqual({ isSpawning: true, disks: [] });
    await writeFile(host.base(original), 'the original image');
    expect(await placer.look(download)).toEqual({ isSpawning: true, disks: [], originalPath: host.base(original) });
    await writeFile(part, 'a download of Nova');
    expect(await placer.look(download)).toMatchObject({ obstacle: 'the file of another download of it exists' });
    await rename(part, host.base(snapshot));
    expect(await placer.look(download)).toMatchObject({ isSpawning: false });
    await expect(place()).rejects.toMatchObject({ code: 'PLACER_REFUSED' });
  });

  test.for(['raw', 'flat', 'rbd', 'lvm'])('is refused with images_type %s', async (imagesType) => {
    await open({ imagesType });
    await host.spawn();
    const obstacle = `images_type is ${imagesType}`;
    expect(await placer.look(download)).toMatchObject({ isSpawning: true, obstacle });
    await expect(place()).rejects.toMatchObject({ code: 'PLACER_REFUSED', message: obstacle });
    expect((await placer.status()).problems.map(({ says }) => says)).toEqual([obstacle]);
  });

  test('is refused if Nova itself has chosen another format, whatever its configuration says', async () => {
    await host.spawn('raw');
    expect(await placer.look(download)).toMatchObject({ obstacle: 'Nova creates the disk as raw' });
  });

  test('is refused if the directory of the instance is a link to another place', async () => {
    const elsewhere = `${host.nova.instancesPath}-elsewhere`;
    await host.spawn();
    await rename(dirname(host.disk), elsewhere);
    await symlink(elsewhere, dirname(host.disk));
    onTestFinished(() => rm(elsewhere, { recursive: true }));
    await expect(place()).rejects.toThrow('is elsewhere');
  });

  test.for(['..', '../../etc', '', `${instance}/..`, `${instance}\n`, `${instance}\0`, '%2e%2e', '_base'])(
    'is not even examined for the id %j',
    async (id) => {
      await host.spawn();
      const bad = { code: 'PLACER_BAD_REQUEST' };
      for (const name of ['snapshot', 'instance', 'original']) {
        await expect(placer.look({ ...download, [name]: id })).rejects.toMatchObject(bad);
        await expect(place(file, { [name]: id })).rejects.toMatchObject(bad);
      }
      await expect(placer.setAside(snapshot, { instance: id, state: '' })).rejects.toMatchObject(bad);
      await expectNothingLeft();
    },
  );
});

describeWith(['qemu-utils'], 'a disk', () => {
  beforeEach(() => host.spawn());

  test('has the mode of other disks, and Nova finds the true snapshot in place of its download', async () => {
    await place();
    expect((await readFile(part)).equals(raw)).toBe(true);
    expect((await readFile(host.disk)).includes(host.base(snapshot))).toBe(true);
    const usual = (await stat(`${host.disk}.info`)).mode & 0o644;
    for (const path of [part, host.disk]) expect((await stat(path)).mode & 0o777).toBe(usual);
  });

  test('is reported as placed, also after a restart, but not once another download has replaced the file', async () => {
    await place();
    await open();
    expect(await placer.look(download)).toMatchObject({ isPlaced: true });
    await writeFile(part, file);
    expect(await placer.look(download)).not.toMatchObject({ isPlaced: true });
  });

  test('is not written over one that Nova has created in the meantime', async () => {
    const onBuilt = (): void => void writeFile(host.disk, 'of Nova').then(() => host.download());
    await expect(placer.place(placementOf(file), bytesOf(file), { onBuilt })).rejects.toThrow('EEXIST');
    expect(await readFile(host.disk, 'utf8')).toBe('of Nova');
  });

  test('is refused if another download begins meanwhile, and that download is left alone', async () => {
    async function* bytes(): AsyncGenerator<Uint8Array> {
      let parts = 0;
      for await (const some of bytesOf(file)) {
        yield some;
        if (++parts !== 2) continue;
        await expect.poll(async () => (await readFile(part).catch(() => '')).length).toBeGreaterThan(0);
        await writeFile(part, 'of Nova');
      }
    }
    await expect(place(file, {}, bytes())).rejects.toThrow('another download');
    await placer.look(download);
    expect(await readFile(part, 'utf8')).toBe('of Nova');
  });

  test('is not there if its data ends early, and the error of the data is the one that is thrown', async () => {
    async function* bytes(): AsyncGenerator<Uint8Array> {
      yield* bytesOf(file.subarray(0, -1));
      throw new Error('no peer has the rest');
    }
    await expect(place(file, {}, bytes())).rejects.toThrow('no peer has the rest');
    await expectNothingLeft();
    await expect(place(file, {}, bytesOf(file.subarray(0, -1)))).rejects.toThrow('ends too early');
    await expectNothingLeft();
  });

  test('is not placed if an early sync lost data, although the last sync succeeds', async () => {
    await using handle = await openFile(host.nova.instancesPath);
    using datasync = vi.spyOn(Object.getPrototypeOf(handle) as FileHandle, 'datasync');
    datasync.mockRejectedValueOnce(new Error('EIO'));
    await expect(place(qcow2Of(Buffer.alloc(20 * 2 ** 20, 1)))).rejects.toThrow('EIO');
    await expectNothingLeft();
  });

  test('is not placed if Nova does not open its download, which is then of no use to Nova', async () => {
    const clock = createVirtualClock();
    await open({}, clock);
    let failure: unknown;
    placer.place(placementOf(file), bytesOf(file)).catch((error: unknown) => (failure = error));
    await expect.poll(() => clock.advance(30_000).then(() => failure)).toMatchObject({ code: 'PLACER_NO_DOWNLOAD' });
    expect((await stat(part)).mode & 0o777).toBe(0o200);
    await expectNothingLeft();
  });

  const startingWith = (text: string, at = 0): Buffer =>
    qcow2Of(Buffer.from(raw).fill(text, at, at + text.length, 'latin1'));
  const descriptor = '# x\nversion=1\nCID=fffffffe\ncreateType="monolithicFlat"\nRW 128 FLAT "/etc/passwd" 0\n';
  test.for([
    ['is larger than the flavor', qcow2Of(raw, 2 ** 30 + 512), 'larger than that of the flavor'],
    ['is no qcow2 file', raw, 'not a qcow2 image'],
    ['contains another qcow2 file', qcow2Of(file), 'format qcow2'],
    ['contains a VMDK descriptor', startingWith(descriptor), 'format vmdk'],
    ['contains an ISO image', startingWith('CD001', 32_769), 'format iso'],
    [
      'contains a format that only qemu-img knows',
      startingWith('#!/bin/sh\n#V2.0 Format\nmodprobe cloop file=$0 && mount -r -t iso9660 /dev/cloop $1\n'),
      'cloop|block.size',
    ],
  ] as const)('is not made of a snapshot that %s', async ([, sent, reason]) => {
    await expect(place(sent)).rejects.toThrow(new RegExp(reason));
    await expectNothingLeft();
  });

  test('is not made of a snapshot with one wrong byte', async () => {
    const wrong = Buffer.from(file).fill(0, file.length - 1);
    await expect(place(file, {}, bytesOf(wrong))).rejects.toMatchObject({ code: 'PLACER_WRONG_HASH' });
    await expectNothingLeft();
  });

  test('stays when Nova has used it, whatever happens to the snapshot', async () => {
    await place();
    await appendFile(host.disk, 'rebased');
    await rm(part);
    await open();
    await expect.poll(() => host.files()).toEqual([`${instance}/disk`, `${instance}/disk.info`, 'socket']);
  });

  test('goes when Nova has given up, and the snapshot gets the ordinary download from then on', async () => {
    await place();
    await rm(part);
    await expectNothingLeft();
    expect(await placer.look(download)).toMatchObject({ obstacle: expect.stringContaining('earlier attempt') });
  });

  test('stays however long Nova needs for the original image, because Nova would start an empty one', async () => {
    await place();
    await rename(part, host.base(snapshot));
    await expect.poll(() => existsSync(`${host.disk}.quarry-unused`)).toBe(false);
    await rm(host.base(snapshot));
    await open();
    await worker.close();
    expect(existsSync(host.disk)).toBe(true);
  });
});

describe('a disk that a failed unshelve may have left', () => {
  beforeEach(async () => {
    await host.spawn();
    await writeFile(host.disk, 'old');
  });
  const found = async () => (await placer.look(download)).disks[0] ?? { instance, state: 'none' };

  test('is reported for other snapshots only if Nova has never started it', async () => {
    expect((await placer.look({ snapshot })).disks).toMatchObject([{ instance }]);
    await writeFile(join(dirname(host.disk), 'console.log'), '');
    expect((await placer.look({ snapshot })).disks).toEqual([]);
    expect((await placer.look(download)).disks).toMatchObject([{ instance }]);
  });

  test('keeps its data under another name', async () => {
    await placer.setAside(snapshot, await found());
    expect(await readFile(`${host.disk}.quarry-stale`, 'utf8')).toBe('old');
    expect(await placer.look(download)).toEqual({ isSpawning: true, disks: [] });
  });

  test.for(['has changed the disk', 'has finished the download'])('stays if Nova %s meanwhile', async (what) => {
    const disk = await found();
    await appendFile(what.endsWith('disk') ? host.disk : host.base(snapshot), 'new');
    await expect(placer.setAside(snapshot, disk)).rejects.toMatchObject({ code: 'PLACER_REFUSED' });
    expect(existsSync(host.disk)).toBe(true);
  });
});
