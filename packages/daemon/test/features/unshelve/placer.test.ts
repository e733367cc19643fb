// The placer's own server and client on a socket, with real files.
import { execFile } from 'node:child_process';
import { mkdir, readFile, rename, rm, stat, symlink, writeFile } from 'node:fs/promises';
import type { Server } from 'node:http';
import { dirname, join } from 'node:path';
import { promisify } from 'node:util';
import { createVirtualClock, silentLogger, systemClock } from '@quarry/runtime';
import { afterEach, beforeEach, describe, expect, test } from 'vitest';
import { describeWith } from '../../../../../test/setup/describe-with.ts';
import { closeServer, listenOn } from '../../../src/control/sockets.ts';
import { createPlacerClient } from '../../../src/features/unshelve/placer-client.ts';
import { openPlacer } from '../../../src/features/unshelve/placer/open-placer.ts';
import type { PlacerProcess } from '../../../src/features/unshelve/placer/open-placer.ts';
import type { Placer } from '../../../src/features/unshelve/placer/placer.ts';
import { createPlacerServer } from '../../../src/features/unshelve/placer/run-placer.ts';
import { createStandIn, isStandIn } from '../../../src/features/unshelve/placer/stand-in.ts';
import { createNovaHost, instance, original, snapshot } from './nova-host.ts';
import type { NovaHost } from './nova-host.ts';

const wanted = { snapshot, instance, base: original };
const content = Buffer.alloc(3 * 2 ** 20, 'the disk of an instance ');

let host: NovaHost;
let server: Server;
let worker: PlacerProcess;
let placer: Placer;

async function open(overrides: Partial<NovaHost['nova']> = {}, clock = systemClock): Promise<void> {
  if (server) await closeServer(server);
  worker = openPlacer({ ...host.nova, ...overrides }, { clock, logger: silentLogger });
  server = createPlacerServer(worker, silentLogger);
  const socketPath = join(host.nova.instancesPath, 'socket');
  await rm(socketPath, { force: true });
  await listenOn(server, socketPath);
  placer = createPlacerClient({ socketPath });
}

beforeEach(async () => {
  host = await createNovaHost();
  await open();
});
afterEach(async () => {
  await closeServer(server);
  await host.remove();
});

async function* parts(bytes: Uint8Array = content, size = 100_000): AsyncGenerator<Uint8Array> {
  for (let at = 0; at < bytes.length; at += size) yield bytes.subarray(at, at + size);
}

const place = (bytes: AsyncIterable<Uint8Array> = parts(), startedMs = 0): Promise<void> =>
  placer.place({ snapshot, instance, startedMs }, bytes);

describe('whether a disk can be prepared', () => {
  test('depends on what Nova is doing', async () => {
    expect(await placer.look(wanted)).toMatchObject({ isSpawning: false, canPrepare: false });
    await host.spawn();
    expect(await placer.look(wanted)).toEqual({ isSpawning: true, canPrepare: true });
    await writeFile(host.base(original), 'the original image');
    expect(await placer.look(wanted)).toMatchObject({ canPrepare: true, basePath: host.base(original) });
    await writeFile(host.base(snapshot), 'a snapshot that another instance uses');
    expect(await placer.look(wanted)).toMatchObject({ isSpawning: true, canPrepare: false });
    await rm(host.base(snapshot));
    await writeFile(host.disk, 'a disk');
    expect(await placer.look(wanted)).toMatchObject({ isSpawning: false, canPrepare: false });
  });

  test.for(['raw', 'flat', 'rbd', 'lvm'])('is refused with images_type %s', async (imagesType) => {
    await open({ imagesType });
    await host.spawn();
    await host.download();
    const reason = `images_type is ${imagesType}`;
    expect(await placer.look(wanted)).toMatchObject({ isSpawning: true, canPrepare: false, reason });
    await expect(place()).rejects.toMatchObject({ code: 'PLACER_REFUSED', message: reason });
    expect((await placer.status()).problems.map(({ says }) => says)).toEqual([reason]);
  });

  test('is refused if Nova itself has chosen another format, whatever its configuration says', async () => {
    await host.spawn('raw');
    expect(await placer.look(wanted)).toMatchObject({ canPrepare: false, reason: 'Nova creates the disk as raw' });
  });

  test('is refused if the directory of the instance is a link to another place', async () => {
    const elsewhere = `${host.nova.instancesPath}-elsewhere`;
    await host.spawn();
    await rename(dirname(host.disk), elsewhere);
    await symlink(elsewhere, dirname(host.disk));
    try {
      await host.download();
      expect(await placer.look(wanted)).toMatchObject({ canPrepare: false });
      await expect(place()).rejects.toMatchObject({ code: 'PLACER_REFUSED' });
    } finally {
      await rm(elsewhere, { recursive: true });
    }
  });

  test.for([
    '..',
    '../../etc',
    '',
    `${instance}/..`,
    `${instance}\n`,
    `${instance}\0`,
    instance.toUpperCase(),
    '%2e%2e',
    '_base',
  ])('is not even examined for the id %j', async (id) => {
    await host.spawn();
    await host.download();
    const before = await host.files();
    const refusal = { code: 'PLACER_BAD_REQUEST' };
    for (const ids of [{ snapshot: id }, { instance: id }, { base: id }])
      await expect(placer.look({ ...wanted, ...ids })).rejects.toMatchObject(refusal);
    for (const ids of [{ snapshot: id }, { instance: id }])
      await expect(placer.place({ snapshot, instance, ...ids, startedMs: 0 }, parts())).rejects.toMatchObject(refusal);
    await expect(placer.addBase({ image: id, format: 'raw' }, parts())).rejects.toMatchObject(refusal);
    await expect(placer.release({ snapshot: id })).rejects.toMatchObject(refusal);
    expect(await host.files()).toEqual(before);
  });
});

describe('a disk', () => {
  test('is complete, has the mode of other disks, and Nova finds a stand-in in place of its download', async () => {
    await host.spawn();
    const placed = place();
    await host.download();
    await placed;
    expect((await readFile(host.disk)).equals(content)).toBe(true);
    const { mode, nlink } = await stat(host.disk);
    expect([mode & 0o777, nlink]).toEqual([0o644, 1]);
    expect(await isStandIn(`${host.base(snapshot)}.part`)).toBe(true);
    expect((await placer.status()).standIns).toBe(1);
  });

  test('is not written over one that Nova has created in the meantime', async () => {
    await host.spawn();
    await host.download();
    async function* late(): AsyncGenerator<Uint8Array> {
      yield content;
      await writeFile(host.disk, 'of Nova');
    }
    await expect(place(late())).rejects.toMatchObject({ code: 'PLACER_FAILED' });
    expect(await readFile(host.disk, 'utf8')).toBe('of Nova');
    expect((await stat(`${host.base(snapshot)}.part`)).size).toBe(0);
  });

  test('is not there if its data ends early, and the error of the data is the one that is thrown', async () => {
    await host.spawn();
    await host.download();
    const before = await host.files();
    async function* broken(): AsyncGenerator<Uint8Array> {
      yield content;
      throw new RangeError('no peer has the rest');
    }
    await expect(place(broken())).rejects.toThrow('no peer has the rest');
    await expect.poll(() => host.files()).toEqual(before);
  });

  test('is not there if the caller gives up', async () => {
    await host.spawn();
    await host.download();
    const before = await host.files();
    const giveUp = new AbortController();
    async function* endless(): AsyncGenerator<Uint8Array> {
      yield content;
      giveUp.abort(new Error('Nova has left'));
      await new Promise((resolve) => giveUp.signal.addEventListener('abort', resolve));
    }
    const options = { signal: giveUp.signal };
    await expect(placer.place({ snapshot, instance, startedMs: 0 }, endless(), options)).rejects.toThrow(
      'Nova has left',
    );
    await expect.poll(() => host.files()).toEqual(before);
  });

  test('is not written if Nova does not download, and the file of an earlier download does not count', async () => {
    await host.spawn();
    await host.download();
    const clock = createVirtualClock();
    await open({}, { ...clock, sleep: (ms) => clock.advance(ms) });
    const later = Date.now() + 60_000;
    await expect(place(parts(), later)).rejects.toMatchObject({ code: 'PLACER_NO_DOWNLOAD' });
    await writeFile(`${host.base(snapshot)}.part`, 'the first part of the snapshot');
    await expect(place()).rejects.toMatchObject({ code: 'PLACER_NO_DOWNLOAD' });
  });
});

describe('a stand-in', () => {
  const part = (): string => `${host.base(snapshot)}.part`;
  beforeEach(async () => {
    await host.spawn();
    await host.download();
  });

  test('goes when Nova deletes the snapshot, under each name that Nova gives it', async () => {
    await place();
    await rename(part(), host.base(snapshot));
    await placer.release({ snapshot });
    expect(await host.files()).not.toContainEqual(expect.stringContaining('_base/'));
    expect((await placer.status()).standIns).toBe(0);
  });

  test.for(['changed the disk', 'deleted the instance'])('goes when Nova has %s', async (what) => {
    await place();
    await rename(part(), host.base(snapshot));
    if (what === 'changed the disk') await writeFile(host.disk, 'rebased', { flag: 'r+' });
    else await rm(dirname(host.disk), { recursive: true });
    await expect.poll(() => isStandIn(host.base(snapshot))).toBe(false);
    await expect.poll(() => worker.standIns).toBe(0);
  });

  test('goes with the disk when Nova has given up, or the disk would be out of date at the next unshelve', async () => {
    await place();
    await rm(part());
    await expect.poll(() => host.files()).not.toContainEqual(expect.stringMatching(/disk$|unused/));
    await expect.poll(() => worker.standIns).toBe(0);
  });

  test('goes when the placer starts, with files that are not finished, and nothing else does', async () => {
    await place();
    await writeFile(host.disk, 'rebased', { flag: 'r+' });
    await mkdir(join(host.nova.instancesPath, original));
    const kept = [host.base(original), `${host.base(original)}_20`, join(host.nova.baseDirectory, 'swap_512')];
    for (const path of kept) await writeFile(path, 'used by instances');
    const before = await host.files();
    await writeFile(`${host.base(original)}.quarry`, 'half an image');
    await writeFile(`${host.disk}.quarry`, 'half a disk');
    await openPlacer(host.nova, { clock: systemClock, logger: silentLogger }).cleanUp();
    const removed = [part(), `${host.disk}.quarry-unused`].map((path) =>
      path.slice(host.nova.instancesPath.length + 1),
    );
    expect(await host.files()).toEqual(before.filter((file) => !removed.includes(file)));
  });
});

describeWith(['qemu-utils'], 'an original image', () => {
  const run = (...words: readonly string[]) => promisify(execFile)('qemu-img', words);
  const file = (name: string): string => join(host.nova.instancesPath, name);
  const add = async (name: string, format = 'qcow2') =>
    placer.addBase({ image: original, format }, parts(await readFile(file(name))));

  test('is added as raw, once', async () => {
    await writeFile(file('raw'), content);
    await run('convert', '-c', '-f', 'raw', '-O', 'qcow2', file('raw'), file('qcow2'));
    expect(await add('qcow2')).toEqual({ basePath: host.base(original) });
    expect((await readFile(host.base(original))).equals(content)).toBe(true);
    const { ino, mode } = await stat(host.base(original));
    expect(mode & 0o777).toBe(0o644);
    await add('raw', 'raw');
    expect((await stat(host.base(original))).ino).toBe(ino);
    expect(await host.files()).toEqual([
      host.base(original).slice(host.nova.instancesPath.length + 1),
      'qcow2',
      'raw',
      'socket',
    ]);
  });

  test('is refused while Nova downloads it, and while a stand-in has its place', async () => {
    await writeFile(file('raw'), content);
    const refusal = { code: 'PLACER_REFUSED' };
    await writeFile(`${host.base(original)}.part`, '');
    await expect(add('raw', 'raw')).rejects.toMatchObject(refusal);
    await rm(`${host.base(original)}.part`);
    await writeFile(host.base(original), createStandIn());
    await expect(add('raw', 'raw')).rejects.toMatchObject(refusal);
    expect(await placer.look(wanted)).not.toHaveProperty('basePath');
  });

  test('is refused if it could read other files of the host, or is not what Glance says', async () => {
    await writeFile(file('secret'), content);
    await run('create', '-f', 'qcow2', '-b', file('secret'), '-F', 'raw', file('backed'));
    await run('create', '-f', 'qcow2', '-o', `data_file=${file('data')},data_file_raw=on`, file('split'), '1M');
    await run('convert', '-f', 'raw', '-O', 'qcow2', file('backed'), file('nested'));
    await run('convert', '-f', 'raw', '-O', 'vmdk', file('secret'), file('vmdk'));
    const before = await host.files();
    for (const [name, format] of [
      ['backed', 'qcow2'],
      ['split', 'qcow2'],
      ['nested', 'qcow2'],
      ['secret', 'qcow2'],
      ['backed', 'raw'],
      ['vmdk', 'raw'],
      ['vmdk', 'vmdk'],
    ] as const)
      await expect(add(name, format), `${name} as ${format}`).rejects.toMatchObject({ code: 'PLACER_REFUSED' });
    expect(await host.files()).toEqual(before);
  });
});
