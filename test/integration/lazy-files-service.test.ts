// `quarry files` with real FUSE. The test plays the daemon, so that it can be slow, wrong or away.
import { constants, existsSync } from 'node:fs';
import * as fs from 'node:fs/promises';
import { createServer } from 'node:http';
import type { Server, ServerResponse } from 'node:http';
import { join } from 'node:path';
import { createSeededRandom, systemClock } from '@quarry/runtime';
import { afterEach, beforeEach, expect, test } from 'vitest';
import { closeServer } from '../../packages/daemon/src/control/sockets.ts';
import { lazyInfoPath, lazyRawPath } from '../../packages/files/src/protocol/lazy-protocol.ts';
import { describeIf } from '../setup/describe-with.ts';
import { createFuseHost, missingForFuse, quarry } from './support/fuse-host.ts';
import type { FuseHost, FuseService } from './support/fuse-host.ts';
import { until } from './support/until.ts';

const NOBODY = 65_534;
const DIRECT = constants.O_RDONLY | constants.O_DIRECT;
const [name, otherName] = ['a1'.repeat(32), 'b2'.repeat(32)];
const random = createSeededRandom(49);
const below = (end: number): number => Math.floor(random.next() * end);
const truth = Buffer.from(random.bytes(24 * 2 ** 20 + 1234));

describeIf(missingForFuse, 'quarry files', () => {
  let [root, directory, file] = ['', '', ''];
  let host: FuseHost;
  let service: FuseService;
  let daemon: Server;
  let answer: (response: ServerResponse, bytes: Buffer) => void;
  let requests = 0;

  const words = (): string[] => ['files', '--config', join(root, 'quarry.toml')];
  const announce = (timeoutMs = 600_000, which = name): Promise<void> =>
    fs.writeFile(lazyInfoPath(directory, which), JSON.stringify({ bytes: truth.length, timeoutMs }));
  const complete = (which = name): Promise<void> =>
    fs
      .writeFile(join(directory, 'new'), truth)
      .then(() => fs.rename(join(directory, 'new'), lazyRawPath(directory, which)));
  const expectRead = async (handle: fs.FileHandle, offset: number, length: number): Promise<void> => {
    const { buffer, bytesRead } = await handle.read(Buffer.alloc(length), 0, length, offset);
    const isRight = buffer.subarray(0, bytesRead).equals(truth.subarray(offset, offset + length));
    expect({ offset, length, isRight }).toEqual({ offset, length, isRight: true });
  };

  beforeEach(async () => {
    root = await fs.mkdtemp('/tmp/quarry-files-'); // other users must reach it, and TMPDIR may be private
    await fs.chmod(root, 0o755);
    directory = join(root, 'instances/_base/quarry');
    for (const made of ['instances', 'data']) await fs.mkdir(join(root, made));
    await fs.chown(join(root, 'data'), NOBODY, NOBODY);
    const settings = `[node]\ndataDirectory = "${root}/data"\n[nova]\ninstancesPath = "${root}/instances"\n`;
    await fs.writeFile(join(root, 'quarry.toml'), settings);
    [answer, requests] = [(response, bytes) => response.end(bytes), 0];
    daemon = createServer((request, response) => {
      const [, first, last] = /^bytes=(\d+)-(\d+)$/.exec(request.headers.range ?? '') ?? [];
      response.statusCode = 206;
      requests += 1;
      answer(response, truth.subarray(Number(first), Number(last) + 1));
    });
    await new Promise<void>((resolve) => daemon.listen(join(root, 'data/lazy.sock'), resolve));
    await fs.chown(join(root, 'data/lazy.sock'), NOBODY, NOBODY);
    host = await createFuseHost();
    service = await host.startService(...words());
    file = host.path(join(directory, 'lazy', name));
  });
  afterEach(async () => {
    await host.close();
    await closeServer(daemon);
    await fs.rm(root, { recursive: true });
  });

  test('readers get the true bytes while the service is killed and the daemon misbehaves', async () => {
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
        await expectRead(again ?? kept, below(truth.length + 9000), 1 + below(2 ** below(22)));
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
    expect((await fs.readFile(file)).equals(truth)).toBe(true);
  });

  test('a read that waits survives a kill and broken settings, and holds up no other file', async () => {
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
    await expectRead(handle, 8192, 4096); // from the same block
    expect(requests).toBe(3);
  });

  test('without its bytes a read fails after the timeout, which a restart does not begin again', async () => {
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

  test('a read of a file that was released before it was complete fails without waiting for the timeout', async () => {
    await announce();
    await using handle = await fs.open(file);
    answer = (response) => response.writeHead(404).end();
    await fs.rm(lazyInfoPath(directory, name));
    await expect(expectRead(handle, 0, 4096)).rejects.toMatchObject({ code: 'EIO' });
  });

  test('a complete file that is too short gives an error, and no zeros', async () => {
    await announce();
    await fs.writeFile(lazyRawPath(directory, name), truth.subarray(0, 100_000));
    await expect(fs.readFile(file)).rejects.toMatchObject({ code: 'EIO' });
  });

  test('a released file stays until its last handle is closed, also across restarts', async () => {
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

  test('Nova, libvirt and QEMU can use a file, and cannot change it', async () => {
    await announce();
    await fs.utimes(lazyInfoPath(directory, name), 1, 1);
    await fs.chown(lazyInfoPath(directory, name), NOBODY, NOBODY);
    await fs.utimes(file, new Date(), new Date());
    await fs.chown(file, 107, 107).then(() => fs.chmod(file, 0o600));
    const { size, mode, uid, mtimeMs } = await fs.stat(file);
    expect([size, mode & 0o777, uid, mtimeMs > 2000]).toEqual([truth.length, 0o644, 0, true]);
    await expect(fs.open(file, 'r+')).rejects.toMatchObject({ code: 'EROFS' });
    await expect(fs.truncate(file)).rejects.toMatchObject({ code: 'EROFS' });
    await expect(fs.open(file, constants.O_RDONLY | constants.O_TRUNC)).rejects.toMatchObject({ code: 'EROFS' });
    await expect(fs.readdir(join(file, '..'))).rejects.toMatchObject({ code: 'EACCES' });
    expect(await fs.readFile(`/proc/${service.pid()}/status`, 'utf8')).toMatch(/^Uid:(\s65534){4}$/m);

    await fs.writeFile(join(root, 'truth'), truth, { mode: 0o644 });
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

  test('replaces a dead mount, and refuses a live one and a link', async () => {
    await announce();
    expect((await host.run(...quarry, ...words())).output).toContain('MOUNT_EXISTS');
    await service.stop();
    await expect(fs.readFile(file)).rejects.toMatchObject({ code: 'ENOTCONN' });
    service = await host.startService(...words());
    await using handle = await fs.open(file);
    await expectRead(handle, 0, 100);

    await fs.rename(directory, join(root, 'elsewhere'));
    await fs.symlink(join(root, 'data'), directory);
    expect((await host.run(...quarry, ...words())).code).not.toBe(0);
    expect(await fs.readdir(join(root, 'data'))).toEqual(['lazy.sock']);
  });
});
