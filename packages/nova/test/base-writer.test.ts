// Tests the disk writer's base file operations with real files and a real lock.
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { truncateSync, writeFileSync } from 'node:fs';
import * as fs from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { imageRef } from '@quarry/content';
import { createBaseDirectory } from '@quarry/files/protocol';
import { encodeDisk } from '@quarry/qcow2';
import { silentLogger } from '@quarry/runtime';
import { afterEach, beforeEach, expect, onTestFinished, test } from 'vitest';
import { describeIf, describeWith } from '../../../test/setup/describe-with.ts';
import { createDiskGuard } from '../src/host.ts';
import { checkBaseFiles } from '../src/doctor/check-base-files.ts';
import { findLazyInstances, removeOwnFiles } from '../src/lazy-instances.ts';
import { openDiskWriter } from '../src/writer/open-disk-writer.ts';
import type { WriterProcess } from '../src/writer/open-disk-writer.ts';
import { takeFile } from '../src/writer/take-file.ts';
import { createWriterClient } from '../src/writer/writer-client.ts';
import { createWriterServer } from '../src/writer/writer-server.ts';
import type { Placement, DiskWriter } from '../src/writer/disk-writer.ts';
import { createLinkService } from '../src/prepare/link-service.ts';
import { createNovaHost, instance, baseImage as image, writerDeps } from './support/nova-host.ts';
import type { NovaHost } from './support/nova-host.ts';

const raw = Buffer.alloc(2 ** 17, 'a disk ');
const lazyName = 'ab'.repeat(32);
const download = { image, request: 'req-nova' };
const file = { name: 'a.taken', rawBytes: raw.length };
const options = { signal: new AbortController().signal };

let host: NovaHost;
let writer: WriterProcess;
let [base, part, own] = ['', '', ''];

const open = (changes: Partial<NovaHost['nova']> = {}): WriterProcess =>
  openDiskWriter({ ...host.nova, ...changes }, writerDeps);
const write = (name: string, bytes: Buffer = raw, mode = 0o644): Promise<void> =>
  fs.writeFile(join(own, name), bytes).then(() => fs.chmod(join(own, name), mode));
const place = (changes: Partial<Placement> = {}): Promise<unknown> =>
  writer.place({ ...download, ...file, isLazy: false, ...changes }, { onBuilt: () => truncateSync(part) });
const namesInBase = async (): Promise<string[]> =>
  (await fs.readdir(host.nova.baseDirectory)).filter((name) => name !== 'quarry');

const lock = (): ReturnType<NovaHost['lock']> => host.lock(image);

/** Connects to the disk writer through its socket, as the daemon does. */
async function connectTo(served: DiskWriter): Promise<DiskWriter> {
  const socketPath = join(host.nova.instancesPath, 'writer.sock');
  const server = createWriterServer(served, silentLogger).listen(socketPath);
  onTestFinished(() => server[Symbol.asyncDispose]());
  await once(server, 'listening');
  return createWriterClient({ socketPath });
}

beforeEach(async () => {
  host = await createNovaHost();
  [base, part, own] = [host.base(image), `${host.base(image)}.part`, join(host.nova.baseDirectory, 'quarry')];
  await fs.rmdir(host.nova.baseDirectory);
  await createBaseDirectory(host.nova.baseDirectory, process.getuid?.() ?? 0);
  await fs.mkdir(join(own, 'lazy'));
  await Promise.all([write(file.name), write(`lazy/${lazyName}`)]);
  writer = open();
});
afterEach(() => writer.close().then(() => host.remove()));

test('quarry doctor reports why a host does not support whole or lazy base files', async () => {
  const check = async (isLazy: boolean, changes = {}, preparesDisks = false): Promise<string> => {
    const settings = { isLazy, preparesDisks, baseDirectory: host.nova.baseDirectory };
    const findings = await checkBaseFiles(open(changes), settings, {});
    return findings.map(({ message }) => message).join('\n');
  };
  expect(await check(false, { usesRsync: true })).toBe('this host supports whole base files');
  expect(await check(false, {}, true)).toMatch(/supports whole .* take longer: quarry-fuse.service is not running/);
  expect(await check(false, { usesRsync: true }, true)).toMatch(/supports whole .* take longer: .*rsync/);
  expect(await check(false, { locksFiles: false })).toMatch(/disable_process_locking/);
  expect(await check(true, { usesRsync: true })).toMatch(/rsync.*\n.*quarry-fuse.service is not running/);
});

test('rejects file operations on the FUSE mount point and outside _base/quarry', async () => {
  await fs.writeFile(join(own, '../other.file'), 'written by Nova');
  await fs.symlink('../other.file', join(own, 'planted.raw'));
  await expect(writer.changeName({ action: 'link', name: 'planted.raw', newName: 'b.raw' })).rejects.toThrow('ELOOP');
  const before = await fs.readdir(host.nova.instancesPath, { recursive: true });
  for (const action of ['create', 'replace', 'link', 'rename', 'remove'])
    for (const name of ['', '.', '..', 'lazy', '../other.file', 'lazy/a.b', 'a.b/../../other.file', 'a.b\n']) {
      const changes = [{ action, name, newName: 'b.raw' }];
      if (action === 'link' || action === 'rename') changes.push({ action, name: file.name, newName: name });
      for (const change of changes)
        await expect(writer.changeName(change)).rejects.toMatchObject({ code: 'WRITER_BAD_REQUEST' });
    }
  expect(await fs.readdir(host.nova.instancesPath, { recursive: true })).toEqual(before);
});

describeIf(process.getuid?.() === 0 ? [] : ['root'], "restoring the daemon's access to _base/quarry", () => {
  const NOVA = 65_533;
  const DAEMON = 65_534;
  beforeEach(async () => {
    for (const directory of [host.nova.instancesPath, host.nova.baseDirectory, own])
      await fs.chown(directory, NOVA, NOVA);
  });

  test('restores the mode of _base/quarry after a chmod', async () => {
    const { mode } = await fs.stat(own);
    await fs.chmod(own, 0o500);
    await createLinkService(await connectTo(writer), silentLogger).restoreAccess?.(options);
    expect((await fs.stat(own)).mode).toBe(mode);
  });

  test('keeps a new base file readable for QEMU while access is being restored concurrently', async () => {
    const modes = new Set<string>();
    let isDone = false;
    const linkFiles = async (): Promise<void> => {
      for (let round = 0; round < 100; round += 1) {
        await write('b.part', Buffer.alloc(1), 0o640);
        await fs.chown(join(own, 'b.part'), NOVA, NOVA);
        await writer.changeName({ action: 'link', name: 'b.part', newName: 'b.raw' });
        modes.add(((await fs.stat(join(own, 'b.raw'))).mode & 0o777).toString(8));
        await Promise.all(['b.part', 'b.raw'].map((name) => fs.rm(join(own, name))));
      }
    };
    const share = async (): Promise<void> => {
      while (!isDone) await writer.shareDirectory(DAEMON);
    };
    await Promise.all([linkFiles().finally(() => (isDone = true)), share(), share(), share()]);
    expect([...modes]).toEqual(['644']);
  });
});

describeWith(['qemu-utils', 'python3'], 'a lazy file link that backs a stopped instance', () => {
  beforeEach(async () => {
    await writer.addBase({ image, ...file, name: lazyName, isLazy: true });
    await host.spawn();
    const { head } = encodeDisk({ virtualBytes: raw.length, backingFile: base, data: new Uint32Array() });
    await fs.writeFile(host.disk, head);
    await write(`${lazyName}.state`, Buffer.from(JSON.stringify({ record: '', manifest: '', owners: [[image, 0]] })));
  });

  test('removes the link only after its lazy file has lost its state', async () => {
    await writer.removeDeadLinks();
    expect(await namesInBase()).toEqual([basename(base)]);
    await fs.rm(join(own, `${lazyName}.state`));
    expect(await findLazyInstances(host.nova.instancesPath)).toEqual([instance]);
    await writer.removeDeadLinks();
    expect(await namesInBase()).toEqual([]);
  });

  test('abandons a link in use only if Nova can download the image, and still installs the complete file later', async () => {
    const links = createLinkService(await connectTo(writer), silentLogger);
    const link = { label: image, name: lazyName, directory: own };
    const abandon = (isReplaceable: boolean) => links.abandonLink?.({ ...link, isReplaceable }, options);
    expect([await abandon(false), await namesInBase()]).toEqual([{ path: base, isUsed: true }, [basename(base)]]);
    expect([await abandon(true), await namesInBase()]).toEqual([{ path: base, isUsed: true }, []]);
    expect(await findLazyInstances(host.nova.instancesPath)).toEqual([instance]);

    const replace = () => links.replaceLink({ ...link, path: join(own, file.name), isAbandoned: true }, options);
    const unlock = await lock();
    await expect(replace()).rejects.toThrow('still fetching');
    await Promise.all([unlock(), write(file.name)]);
    expect([await replace(), await findLazyInstances(host.nova.instancesPath)]).toEqual([true, []]);
    await fs.symlink(`quarry/lazy/${lazyName}`, host.base(randomUUID()));
    await removeOwnFiles(host.nova.instancesPath);
    expect(await fs.readdir(host.nova.baseDirectory)).toEqual([basename(base)]);
    expect((await fs.readFile(base)).equals(raw)).toBe(true);
  });
});

/** Returns whether the standby tells a client that the image is raw. */
function isPlacedWithoutNode(request: string) {
  const guard = createDiskGuard(writerDeps.clock, { instancesPath: join(base, '../..'), novaUrl: '', caFile: '' });
  return guard.isPlaced?.(imageRef(image), { headers: { 'x-openstack-request-id': request } });
}

describeWith(['qemu-utils', 'python3'], 'base file placement', () => {
  test("replaces a download only while Nova holds the lock, and reports `placed` only to Nova's request", async () => {
    await expect(place()).rejects.toMatchObject({ code: 'WRITER_REFUSED' });
    expect(await writer.inspectBase(download)).toMatchObject({ stage: 'unlocked' });
    await lock();
    expect(await writer.inspectBase(download)).toMatchObject({ stage: 'locked', obstacle: undefined });
    await place();
    await writer.close();
    expect([await isPlacedWithoutNode(download.request), await isPlacedWithoutNode('req-cinder')]).toEqual([
      true,
      false,
    ]);
    writer = open();
    await writer.recover();
    expect(await writer.inspectBase({ image, request: 'req-cinder' })).toMatchObject({ isDownloading: true });
    expect(await writer.inspectBase(download)).toMatchObject({ stage: 'placed' });
    await fs.rename(part, base);
    expect(await writer.inspectBase(download)).toMatchObject({ stage: 'cached' });
    expect([await namesInBase(), (await fs.readFile(base)).equals(raw)]).toEqual([[basename(base)], true]);
  });

  test.for([false, true])(
    'deletes an unaccepted base file before the next download if Nova was killed (lazy: %s)',
    async (isLazy) => {
      const unlock = await lock();
      await place(isLazy ? { isLazy, name: lazyName } : {});
      await writer.close();
      await unlock();
      await lock();
      writer = open();
      expect((await writer.inspectBase({ image, request: 'req-next' })).obstacle).toContain('earlier attempt');
      expect(await namesInBase()).toEqual([]);
    },
  );

  test('rejects symlinks, directories, non-raw files, and bad sizes, modes or names as base files', async () => {
    await lock();
    const linked = 'cd'.repeat(32);
    for (const name of ['link', `lazy/${linked}`]) await fs.symlink(join(own, file.name), join(own, name));
    await write('qcow2', Buffer.concat([Buffer.from('QFI\xfb', 'latin1'), raw.subarray(4)]));
    await Promise.all([write('short', raw.subarray(1)), write('writable', raw, 0o666), fs.mkdir(join(own, 'tree'))]);
    for (const name of ['link', 'qcow2', 'short', 'writable', 'tree', '..', '../quarry/a.taken', 'missing'])
      await expect(place({ name }), name).rejects.toThrow();
    for (const name of [linked, 'ef'.repeat(32), '../a.taken'])
      await expect(place({ name, isLazy: true }), name).rejects.toThrow();
    expect(await namesInBase()).toEqual([]);
    expect((await fs.lstat(join(own, 'tree'))).isDirectory()).toBe(true);
  });

  test('rejects a lazy file if the daemon has replaced the FUSE mount point with a symlink', async () => {
    const elsewhere = join(host.nova.instancesPath, 'elsewhere');
    await Promise.all([lock(), fs.rename(join(own, 'lazy'), elsewhere)]);
    await fs.symlink(elsewhere, join(own, 'lazy'));
    await expect(place({ name: lazyName, isLazy: true })).rejects.toThrow('resolves to a different file');
    expect(await namesInBase()).toEqual([]);
  });

  test.for([
    ['size', 'is not a regular file', (kept: fs.FileHandle) => kept.truncate(512)],
    ['mode', 'has the wrong mode', (kept: fs.FileHandle) => kept.chmod(0o666)],
  ] as const)('rejects a base file if the daemon changes its %s just before closing it', async ([, reason, change]) => {
    await using kept = await fs.open(join(own, file.name), 'r+');
    // The disk writer sleeps only after its first checks, while it waits for the file to be closed.
    const sleep = (): Promise<void> => change(kept).then(() => kept.close());
    const taking = takeFile(host.nova, { ...writerDeps.clock, sleep }, { image, ...file, isLazy: false }, options);
    await expect(taking).rejects.toThrow(reason);
  });

  describeIf(process.getuid?.() === 0 ? [] : ['root'], 'a file that belongs to the daemon', () => {
    test('is rejected as a base file, because its owner could make it writable again', async () => {
      await Promise.all([lock(), fs.chown(join(own, file.name), 65_534, 65_534)]);
      await expect(place()).rejects.toThrow('belongs to another user');
      expect(await namesInBase()).toEqual([]);
    });
  });

  test('keeps a base file read-only until Nova renames it from .part, so that Nova cannot truncate it', async () => {
    await lock();
    await place();
    expect((await fs.stat(part)).mode & 0o777).toBe(0o444);
    await fs.rename(part, base);
    await writer.inspectBase(download);
    expect((await fs.stat(base)).mode & 0o777).toBe(0o644);
  });

  test.for(['kernel', 'disk'])(
    'suspects a ramdisk download only if disk.info lists no root disk (listed: %s)',
    async (name) => {
      const directory = join(host.nova.instancesPath, randomUUID());
      await Promise.all([lock(), fs.mkdir(directory)]);
      await fs.writeFile(join(directory, 'kernel'), 'a kernel');
      await fs.writeFile(join(directory, 'disk.info'), JSON.stringify({ [join(directory, name)]: 'raw' }));
      expect(await writer.inspectBase(download)).toMatchObject({ mayBeKernel: name === 'kernel' });
    },
  );

  test.for([false, true])(
    'gives Nova a regular file if it opens the base file as a kernel (lazy: %s)',
    async (isLazy) => {
      await lock();
      const placement = { ...download, ...file, ...(isLazy && { name: lazyName }), isLazy, diskFormat: 'raw' };
      await (await connectTo(writer)).place(placement, { onBuilt: () => writeFileSync(base, '') });
      expect([await namesInBase(), (await fs.lstat(base)).isFile()]).toEqual([[basename(base)], true]);
      expect((await fs.readFile(base)).equals(raw)).toBe(true);
    },
  );

  test('adds a base file for a disk only if Nova neither has it nor is downloading it', async () => {
    const add = (): Promise<boolean> => write(file.name).then(() => writer.addBase({ image, ...file, isLazy: false }));
    const unlock = await lock();
    expect([await writer.inspectBaseImage({ image }), await add(), await namesInBase()]).toEqual([
      { kind: 'locked' },
      false,
      [],
    ]);
    await unlock();
    expect([await writer.inspectBaseImage({ image }), await add()]).toEqual([{ kind: 'missing' }, true]);
    const { ino } = await fs.stat(base);
    expect([await writer.inspectBaseImage({ image }), await add()]).toEqual([{ kind: 'file', path: base }, false]);
    expect([(await fs.stat(base)).ino, await namesInBase()]).toEqual([ino, [basename(base)]]);
    await lock(); // the disk writer has released the lock
  });

  test('removes a lazy file link only on request, and only if no disk or Nova action can need it', async () => {
    const check = (mayRemove = true, name = lazyName) => writer.checkLink({ image, lazyName: name, mayRemove });
    expect(await check()).toBe('missing');
    await writer.addBase({ image, ...file, name: lazyName, isLazy: true });
    expect([await check(false), await check(true, 'cd'.repeat(32))]).toEqual(['unused', 'missing']);
    for (const name of [`${instance}/disk`, `${instance}/disk.rescue`, `${instance}_resize/disk`]) {
      const disk = join(host.nova.instancesPath, name);
      await fs.mkdir(dirname(disk));
      await fs.writeFile(
        disk,
        encodeDisk({ virtualBytes: raw.length, backingFile: base, data: new Uint32Array() }).head,
      );
      expect(await check(), name).toBe('used');
      await fs.rm(dirname(disk), { recursive: true });
    }
    await host.spawn();
    expect(await check()).toBe('unused');
    await fs.writeFile(join(dirname(host.disk), 'console.log'), '');
    const unlock = await lock();
    expect(await check()).toBe('unused');
    await unlock();
    expect([await check(), await namesInBase()]).toEqual(['removed', []]);
  });

  test('replaces a link with the complete file only after Nova has renamed the link, and replaces nothing else', async () => {
    const replace = (name = lazyName): Promise<boolean> => writer.replaceLink({ image, lazyName: name, ...file });
    await lock();
    expect(await replace()).toBe(false);
    await place({ isLazy: true, name: lazyName });
    await expect(replace()).rejects.toMatchObject({ code: 'WRITER_REFUSED' });
    await fs.rename(part, base);
    expect([await replace('cd'.repeat(32)), await replace(), await replace()]).toEqual([false, true, false]);
    expect([(await fs.lstat(base)).isFile(), (await fs.readFile(base)).equals(raw)]).toEqual([true, true]);
  });
});
