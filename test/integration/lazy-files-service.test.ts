// Tests `quarry fuse` on a real FUSE mount. The test stands in for the daemon, so that it can simulate slow responses,
// invalid responses and outages.
import { once } from 'node:events';
import { constants, existsSync } from 'node:fs';
import * as fs from 'node:fs/promises';
import { createServer } from 'node:http';
import type { Server, ServerResponse } from 'node:http';
import { dirname, join } from 'node:path';
import { createFuseHost, findMissingForFuse, quarry, until, type FuseHost, type FuseService } from '@quarry/rig';
import { createSeededRandom, systemClock } from '@quarry/runtime';
import { afterEach, beforeEach, expect, test } from 'vitest';
import { closeServer } from '../../packages/daemon/src/control/sockets.ts';
import { createBaseDirectory } from '../../packages/files/src/protocol/index.ts';
import { findLazyReaders, lazyHeadPath, lazyInfoPath, lazyRawPath } from '../../packages/files/src/protocol/index.ts';
import { describeIf } from '../setup/describe-with.ts';

/** The daemon's user ID. */
const NOBODY = 65_534;
const NOVA = 65_533;
const INSTANCE = 'bbbbbbbb-cccc-4ddd-8eee-ffffffffffff';
const DIRECT = constants.O_RDONLY | constants.O_DIRECT;
const [name, otherName] = ['a1'.repeat(32), 'b2'.repeat(32)];
const random = createSeededRandom(49);
const below = (end: number): number => Math.floor(random.next() * end);
const imageData = Buffer.from(random.bytes(24 * 2 ** 20 + 1234));

describeIf(findMissingForFuse(), 'quarry fuse', () => {
  let [root, directory, file] = ['', '', ''];
  let host: FuseHost;
  let service: FuseService;
  let daemon: Server;
  let answer: (response: ServerResponse, bytes: Buffer) => void;
  let requests = 0;

  const args = (): string[] => ['fuse', '--config', join(root, 'quarry.toml')];
  /** Writes a file the way the disk writer does: atomically, and owned by Nova's user. */
  const put = async (path: string, content: string | Buffer): Promise<void> => {
    await fs.writeFile(`${path}.new`, content);
    await fs.chown(`${path}.new`, NOVA, NOVA);
    await fs.rename(`${path}.new`, path);
  };
  const announce = (timeoutMs = 600_000, which = name): Promise<void> =>
    put(lazyInfoPath(directory, which), JSON.stringify({ bytes: imageData.length, timeoutMs }));
  const complete = (which = name): Promise<void> => put(lazyRawPath(directory, which), imageData);
  const expectRead = async (handle: fs.FileHandle, offset: number, length: number): Promise<void> => {
    const { buffer, bytesRead } = await handle.read(Buffer.alloc(length), 0, length, offset);
    const isRight = buffer.subarray(0, bytesRead).equals(imageData.subarray(offset, offset + length));
    expect({ offset, length, isRight }).toEqual({ offset, length, isRight: true });
  };

  beforeEach(async () => {
    root = await fs.mkdtemp('/tmp/quarry-fuse-'); // TMPDIR may be inaccessible to other users
    await fs.chmod(root, 0o755);
    directory = join(root, 'instances/_base/quarry');
    for (const made of ['instances', 'data']) await fs.mkdir(join(root, made));
    await fs.chown(join(root, 'data'), NOBODY, NOBODY);
    await fs.chmod(join(root, 'data'), 0o700);
    await fs.chown(join(root, 'instances'), NOVA, NOVA);
    const settings = `[node]\ndataDirectory = "${root}/data"\n[nova]\ninstancesPath = "${root}/instances"\n`;
    await fs.writeFile(join(root, 'quarry.toml'), settings);
    [answer, requests] = [(response, bytes) => response.end(bytes), 0];
    daemon = createServer((request, response) => {
      const [, first, last] = /^bytes=(\d+)-(\d+)$/.exec(request.headers.range ?? '') ?? [];
      response.statusCode = 206;
      requests += 1;
      answer(response, imageData.subarray(Number(first), Number(last) + 1));
    });
    await new Promise<void>((resolve) => daemon.listen(join(root, 'data/lazy.sock'), resolve));
    await fs.chown(join(root, 'data/lazy.sock'), NOBODY, NOBODY);
    host = await createFuseHost();
    service = await host.startService(...args());
    file = host.path(join(directory, 'lazy', name));
  });
  afterEach(async () => {
    await host.close();
    await closeServer(daemon);
    await fs.rm(root, { recursive: true });
  });

  test('returns correct data while the FUSE server is killed repeatedly and the daemon sends invalid responses', async () => {
    await announce();
    answer = (response, bytes) => {
      const fault = below(100);
      if (fault === 0) response.destroy();
      else if (fault === 1) response.end(bytes.subarray(1));
      else if (fault === 2) response.writeHead(503).end(Buffer.alloc(bytes.length));
      else systemClock.after(below(5), () => response.end(bytes));
    };
    let isDone = false;
    const read = async (flags: number, isReopened: boolean): Promise<void> => {
      await using kept = await fs.open(file, flags);
      while (!isDone) {
        await using again = isReopened ? await fs.open(file, flags) : undefined;
        await expectRead(again ?? kept, below(imageData.length + 9000), 1 + below(2 ** below(22)));
      }
    };
    const kill = async (): Promise<void> => {
      for (let round = 0; round < 10; round += 1) {
        await systemClock.sleep(below(150));
        await service.restart(round % 4 === 3 ? 'SIGTERM' : 'SIGKILL');
        if (round === 5) await complete();
      }
    };
    const killed = kill().finally(() => (isDone = true));
    await Promise.all([killed, read(DIRECT, false), read(DIRECT, true), read(constants.O_RDONLY, false)]);
    expect((await fs.readFile(file)).equals(imageData)).toBe(true);
  });

  test('keeps a pending read across a kill and an invalid configuration file, without blocking other files', async () => {
    await Promise.all([announce(), announce(600_000, otherName), complete(otherName)]);
    answer = () => {};
    await using handle = await fs.open(file, DIRECT);
    const waiting = expectRead(handle, 5, 4096);
    await until(() => requests === 1);
    await fs.writeFile(join(root, 'quarry.toml'), 'not TOML');
    await service.restart('SIGKILL');
    await until(() => requests === 2);
    await using other = await fs.open(file.replace(name, otherName), DIRECT);
    await expectRead(other, 0, 4096);
    answer = (response, bytes) => response.end(bytes);
    daemon.closeAllConnections();
    await waiting;
    await expectRead(handle, 8192, 4096); // served from the same block
    expect(requests).toBe(3);
  });

  test('does not open a debugger port when the daemon sends SIGUSR1 to the FUSE server', async () => {
    await Promise.all([announce(), complete()]);
    const countSockets = async (): Promise<number> => {
      const fds = `/proc/${service.pid()}/fd`;
      const links = await Promise.all((await fs.readdir(fds)).map((fd) => fs.readlink(join(fds, fd))));
      return links.filter((link) => link.startsWith('socket:')).length;
    };
    const before = await countSockets();
    process.kill(service.pid(), 'SIGUSR1');
    await using handle = await fs.open(file, DIRECT);
    for (let block = 0; block < 200; block += 1) await expectRead(handle, block * 4096, 4096);
    expect(await countSockets()).toBe(before);
  });

  test('fails a read with EIO after the timeout, and does not reset the timeout when the server restarts', async () => {
    await announce(2500);
    answer = () => {};
    await using handle = await fs.open(file, DIRECT);
    const startMs = systemClock.now();
    let outcome: unknown;
    handle.read(Buffer.alloc(512), 0, 512, 0).then(
      (read) => (outcome = read),
      (error: unknown) => (outcome = error),
    );
    while (outcome === undefined) await service.restart('SIGKILL').then(() => systemClock.sleep(500));
    expect(outcome).toMatchObject({ code: 'EIO' });
    expect(systemClock.now() - startMs).toBeGreaterThan(2400);
  });

  test('lets a reader exit while its asynchronous read is pending', async () => {
    await announce();
    answer = () => {};
    const [setup, submit] = process.arch === 'x64' ? [206, 209] : [0, 2];
    const script = `
import ctypes as c, os, struct, sys
syscall, context, buffer = c.CDLL(None).syscall, c.c_ulong(), c.create_string_buffer(4096)
syscall(${setup}, 1, c.byref(context))
fd = os.open(sys.argv[1], os.O_DIRECT)
read = c.c_char_p(struct.pack('20xIQQ24x', fd, c.addressof(buffer), 4096))
os._exit(syscall(${submit}, context, c.c_long(1), c.byref(read)) - 1)`;
    const outcome = await host.run('/usr/bin/python3', '-c', script, join(directory, 'lazy', name));
    expect(outcome).toEqual({ code: 0, output: '' });
  });

  test('fails a read without waiting for the timeout if the file was released before it was complete', async () => {
    await announce();
    await using handle = await fs.open(file);
    answer = (response) => response.writeHead(404).end();
    await fs.rm(lazyInfoPath(directory, name));
    await expect(expectRead(handle, 0, 4096)).rejects.toMatchObject({ code: 'EIO' });
  });

  test('returns EIO instead of zeros if the fully downloaded file is truncated', async () => {
    await announce();
    await put(lazyRawPath(directory, name), imageData.subarray(0, 100_000));
    await expect(fs.readFile(file)).rejects.toMatchObject({ code: 'EIO' });
  });

  test('retains a released file until its last handle is closed, even across restarts', async () => {
    await announce();
    const handle = await fs.open(file, DIRECT);
    await complete().then(() => complete(otherName));
    await fs.rm(lazyInfoPath(directory, name));
    await service.restart('SIGKILL');
    await until(() => !existsSync(lazyRawPath(directory, otherName)));
    await service.restart('SIGKILL');
    await expectRead(handle, 12_345, 2 ** 20);
    expect(requests).toBe(0);
    await handle.close();
    await service.restart('SIGKILL');
    await until(() => !existsSync(lazyRawPath(directory, name)));
  });

  test('lets Nova, libvirt and QEMU use a lazy file but not modify it', async () => {
    await announce();
    await fs.utimes(lazyInfoPath(directory, name), 1, 1);
    await fs.utimes(file, new Date(), new Date());
    await fs.chown(file, 107, 107).then(() => fs.chmod(file, 0o600));
    const { size, mode, uid, mtimeMs } = await fs.stat(file);
    expect([size, mode & 0o777, uid, mtimeMs > 2000]).toEqual([imageData.length, 0o644, NOVA, true]);
    await expect(fs.open(file, 'r+')).rejects.toMatchObject({ code: 'EROFS' });
    await expect(fs.truncate(file)).rejects.toMatchObject({ code: 'EROFS' });
    await expect(fs.open(file, constants.O_RDONLY | constants.O_TRUNC)).rejects.toMatchObject({ code: 'EROFS' });
    expect(await fs.readdir(join(file, '..'))).toEqual([]);
    expect([(await runAs(NOVA, 'ls lazy')).code, (await runAs(107, 'ls lazy')).code]).toEqual([0, 2]);
    expect(await fs.readFile(`/proc/${service.pid()}/status`, 'utf8')).toMatch(/^Uid:\s65534\s65534\s65533\s/m);

    await fs.writeFile(join(root, 'truth'), imageData, { mode: 0o644 });
    const compare = [
      'qemu-img',
      'compare',
      '-f',
      'raw',
      '-F',
      'raw',
      join(directory, 'lazy', name),
      join(root, 'truth'),
    ];
    expect(await host.run('setpriv', '--reuid=107', '--regid=107', '--clear-groups', ...compare)).toMatchObject({
      code: 0,
    });
  });

  /** Returns a path that runs `program` under another name. */
  const disguise = async (program: string, as: string): Promise<string> => {
    await fs.symlink(program, join(root, as));
    return join(root, as);
  };
  const runAs = (uid: number, script: string) =>
    host.run('setpriv', `--reuid=${uid}`, `--regid=${uid}`, '--clear-groups', 'sh', '-c', `cd ${directory}; ${script}`);

  test('lets the daemon write file contents but not change directory entries, even after a recursive chown', async () => {
    await Promise.all([announce(), complete()]);
    await using handle = await fs.open(file, DIRECT);
    expect(await runAs(NOVA, 'touch a.image')).toMatchObject({ code: 0 });
    // The FUSE server replaces its list of readers with a rename. Wait for that first, so that chown does not race with
    // it.
    await until(async () => (await findLazyReaders([directory])).open.length === 1);
    const server = service.pid();
    expect(await host.run('chown', '-R', '4242:4242', join(root, 'instances'))).toEqual({ code: 0, output: '' });
    await fs.rm(join(root, 'data'), { recursive: true });
    await expectRead(handle, 0, 4096);
    await until(() => service.pid() !== server);
    await expectRead(handle, 4096, 4096);
    await handle.close();
    await expect.poll(() => findLazyReaders([directory])).toMatchObject({ open: [] });
    expect(await runAs(NOBODY, 'ls && echo bytes > a.image')).toMatchObject({ code: 0 });
    for (const script of ['ln -s /etc b.raw', 'rm -f a.image', 'mv a.image b.image'])
      expect((await runAs(NOBODY, script)).output, script).toContain('Permission denied');
    expect((await runAs(107, 'cat a.image')).output).toContain('Permission denied');
  });

  test.for(['chmod -R go= .', 'rm *.raw'])(
    'keeps serving a fully downloaded file to a guest after "%s"',
    async (repair) => {
      await Promise.all([announce(), complete(), complete(otherName)]);
      await using handle = await fs.open(file, DIRECT);
      await fs.rm(lazyInfoPath(directory, name));
      // The FUSE server removes released files in a periodic sweep. The second removal proves that a sweep has seen the
      // open handle.
      await until(() => !existsSync(lazyRawPath(directory, otherName)));
      await complete(otherName);
      await until(() => !existsSync(lazyRawPath(directory, otherName)));
      answer = (response) => response.writeHead(404).end();
      await runAs(NOVA, repair);
      await expectRead(handle, 0, 4096);
    },
  );

  test('forwards reads to the daemon and waits for it while a chmod has made the directory inaccessible', async () => {
    await announce();
    await using handle = await fs.open(file, DIRECT);
    await fs.chmod(directory, 0o700);
    answer = (response, bytes) => (requests < 3 ? response.writeHead(503).end() : response.end(bytes));
    await expectRead(handle, 0, 4096);
  });

  test.for(['755', 'g-w', 'go='])(
    'restores the daemon\'s write access when it restarts after "chmod -R %s"',
    async (mode) => {
      await runAs(NOVA, `touch a.image a.raw; chmod 644 a.raw; ln a.raw ../base; chmod ${mode} . a.image`);
      await createBaseDirectory(dirname(directory), NOBODY);
      expect(await runAs(NOBODY, 'echo bytes > a.image')).toMatchObject({ code: 0 });
      expect((await runAs(NOBODY, 'echo bytes > a.raw')).output).toContain('Permission denied');
    },
  );

  test.for([512, 4096, 65_536])(
    "lets Nova inspect a file's header in %i-byte reads without a response from the daemon",
    async (step) => {
      await announce();
      await put(lazyHeadPath(directory, name), imageData.subarray(0, 512 * 1024));
      answer = () => {};
      await using handle = await fs.open(file);
      for (let offset = 0; offset <= 256 * 1024; offset += step) await expectRead(handle, offset, step);
    },
  );

  test.for(['daemon', 'head', 'complete file'])(
    'returns EIO instead of exposing a qcow2 header from the %s to Nova',
    async (source) => {
      const hostile = Buffer.from(imageData).fill('QFI\xfb', 0, 4, 'latin1');
      await announce();
      if (source === 'daemon') answer = (response, bytes) => response.end(hostile.subarray(0, bytes.length));
      else await put((source === 'head' ? lazyHeadPath : lazyRawPath)(directory, name), hostile);
      for (const flags of [DIRECT, constants.O_RDONLY]) {
        await using handle = await fs.open(file, flags);
        await expect(handle.read(Buffer.alloc(512), 0, 512, 0)).rejects.toMatchObject({ code: 'EIO' });
      }
    },
  );

  test.for(['SIGKILL', 'SIGTERM'] as const)(
    'lets %s terminate a blocked reader, and does not report that as an I/O error',
    async (signal) => {
      await announce();
      answer = () => {};
      const reader = host.spawn('dd', `if=${join(directory, 'lazy', name)}`, 'iflag=direct', 'bs=4096');
      await until(() => requests === 1);
      await service.restart('SIGKILL');
      await until(async () => (await findLazyReaders([directory])).open.length === 1);
      reader.kill(signal);
      await once(reader, 'exit');
      await expect.poll(() => findLazyReaders([directory])).toMatchObject({ open: [], failed: [] });
    },
  );

  test.for([true, false])(
    'starts a copy to another host only once the lazy file is fully downloaded (download finishes: %s)',
    async (isCompleted) => {
      await announce();
      const copy = join(root, 'copy');
      const copier = host.spawn(
        await disguise('/bin/dd', 'sftp-server'),
        `if=${join(directory, 'lazy', name)}`,
        `of=${copy}`,
        'bs=1M',
      );
      const ended = once(copier, 'exit');
      await until(async () => (await fs.readFile(`/proc/${copier.pid}/comm`, 'utf8')) === 'sftp-server\n');
      await service.restart('SIGKILL');
      await (isCompleted ? complete() : fs.rm(lazyInfoPath(directory, name)));
      await ended;
      expect([copier.exitCode === 0, existsSync(copy), requests]).toEqual([isCompleted, isCompleted, 0]);
      if (isCompleted) expect((await fs.readFile(copy)).equals(imageData)).toBe(true);
    },
  );

  test.for(['a timeout', 'a remount'])(
    'reports a guest, and its I/O error after %s, until the guest exits',
    async (cause) => {
      await announce(100);
      answer = () => {};
      const script = `exec 3< ${join(directory, 'lazy', name)}; read go; read bytes <&3; read end`;
      const guest = host.spawn(await disguise('/bin/sh', 'qemu-kvm'), '-c', script, '-uuid', INSTANCE);
      const named = [`instance ${INSTANCE}`];
      const readers = () => expect.poll(() => findLazyReaders([directory]));
      const dependents = () => host.run(...quarry, 'dependents', ...args().slice(1));
      await readers().toEqual({ open: named, unserved: [], failed: [] });
      expect(await dependents()).toMatchObject({ code: 6, output: expect.stringContaining(INSTANCE) });
      if (cause === 'a timeout') guest.stdin?.write('\n');
      else {
        await service.stop();
        await readers().toMatchObject({ unserved: named });
        service = await host.startService(...args());
      }
      await readers().toMatchObject({ failed: named });
      await service.restart('SIGKILL');
      await readers().toMatchObject({ unserved: [], failed: named });
      guest.kill('SIGKILL');
      await readers().toEqual({ open: [], unserved: [], failed: [] });
      expect(await dependents()).toMatchObject({ code: 0 });
    },
  );

  test('reports an open handle after the process that opened it has exited', async () => {
    await announce();
    const gate = join(root, 'gate');
    await fs.writeFile(gate, '');
    const child = `while [ -e ${gate} ]; do sleep 0.2; done`;
    await host.run('sh', '-c', `exec 7< ${join(directory, 'lazy', name)} > /dev/null 2>&1; ${child} &`);
    await expect.poll(() => findLazyReaders([directory])).toMatchObject({ open: [expect.stringContaining('unknown')] });
    await fs.rm(gate);
    await expect.poll(() => findLazyReaders([directory])).toMatchObject({ open: [] });
  });

  test('reports a stopped instance and retains its files when its directory is no longer in the configuration', async () => {
    const disk = join(root, 'instances', INSTANCE, 'disk');
    const base = join(directory, '..', 'c3'.repeat(20));
    await fs.mkdir(dirname(disk));
    await fs.writeFile(disk, base);
    await fs.symlink(`quarry/lazy/${name}`, base);
    await fs.mkdir(join(root, 'data/cache'));
    await fs.writeFile(join(root, 'data/cache/directories'), `\n${directory}\n`);
    await put(join(directory, 'a.image'), 'chunks');
    await fs.writeFile(join(root, 'quarry.toml'), `[node]\ndataDirectory = "${root}/data"\n`);
    const run = (command: string) => host.run(...quarry, command, ...args().slice(1));
    expect(await run('dependents')).toMatchObject({ code: 6, output: expect.stringContaining(INSTANCE) });

    await service.stop();
    await host.run('umount', join(directory, 'lazy'));
    expect(await run('remove-images')).toMatchObject({ code: 0, output: expect.stringContaining(directory) });
    expect(await fs.readdir(directory)).toContain('a.image');
    await fs.rm(dirname(disk), { recursive: true });
    expect(await run('remove-images')).toMatchObject({ code: 0 });
    expect(await fs.readdir(dirname(directory))).toEqual([]);
  });

  test('replaces a stale mount, but refuses to mount over a live mount or through a symlink', async () => {
    await announce();
    expect((await host.run(...quarry, ...args())).output).toContain('MOUNT_EXISTS');
    await service.stop();
    await expect(fs.readFile(file)).rejects.toMatchObject({ code: 'ENOTCONN' });
    service = await host.startService(...args());
    await using handle = await fs.open(file);
    await expectRead(handle, 0, 100);

    await fs.rename(directory, join(root, 'elsewhere'));
    await fs.symlink(join(root, 'data'), directory);
    expect((await host.run(...quarry, ...args())).code).not.toBe(0);
    expect(await fs.readdir(join(root, 'data'))).toEqual(['lazy.sock']);
  });
});
