// A malicious image can compromise qemu-img. These tests simulate that by replacing qemu-img with hostile programs.
import { execFile } from 'node:child_process';
import { once } from 'node:events';
import { closeSync } from 'node:fs';
import { mkdtemp, open, readFile, rm, stat, writeFile } from 'node:fs/promises';
import { createServer } from 'node:net';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { createSeededRandom, createVirtualClock } from '@quarry/runtime';
import { callLibc } from '@quarry/runtime/linux';
import { afterAll, afterEach, beforeAll, expect, onTestFinished, test, vi } from 'vitest';
import { describeWith } from '../../../../test/setup/describe-with.ts';
import { convertImage, measureImage, requireQemuImg } from '../../src/raw-images/qemu-img.ts';
import { fakeQemuImg } from './fake-qemu-img.ts';
import { ATTACKS, HOST_DEPENDENT_ATTACKS, callNumber, hostileProgram } from './hostile-program.ts';

const MIB = 2 ** 20;
const F_DUPFD = 0;
/** Node.js sets close-on-exec only on the first few file descriptors that it inherits. */
const HIGH_DESCRIPTOR = 200;
const run = promisify(execFile);
const clock = createVirtualClock();
const options = { signal: new AbortController().signal, isNice: false, sourceBytes: MIB, dataBytes: MIB, clock };

let parent: string;
beforeAll(async () => {
  parent = await mkdtemp(join(tmpdir(), 'quarry-hostile-'));
});
afterEach(() => void vi.unstubAllEnvs());
afterAll(() => rm(parent, { recursive: true }));

/** Creates the input file in the same directory as the output and the files that the attacks target. */
async function makeFiles() {
  const root = await mkdtemp(join(parent, 'seeder-'));
  for (const name of ['cluster.key', 'image', 'other-image', 'to-rename', 'to-delete'])
    await writeFile(join(root, name), name, { mode: 0o600 });
  return { root, input: { path: join(root, 'image'), format: 'qcow2' }, output: join(root, 'rawImage') };
}

async function attack({ hasSandbox }: { readonly hasSandbox: boolean }): Promise<Record<string, boolean>> {
  const { root, input, output } = await makeFiles();
  await using tcp = createServer((socket) => socket.destroy()).listen(0, '127.0.0.1');
  await using control = createServer((socket) => socket.destroy()).listen(join(root, 'control.sock'));
  await Promise.all([once(tcp, 'listening'), once(control, 'listening')]);
  await using key = await open(join(root, 'cluster.key'));
  const fd = callLibc('int fcntl(int, int, int)', key.fd, F_DUPFD, HIGH_DESCRIPTOR);
  try {
    vi.stubEnv('OS_PASSWORD', 'secret');
    const program = await fakeQemuImg(root, hostileProgram({ root, fd, port: (tcp.address() as AddressInfo).port }));
    if (hasSandbox) await convertImage(input, output, options);
    else await run(program, [input.path, output]);
    return JSON.parse(await readFile(output, 'utf8')) as Record<string, boolean>;
  } finally {
    closeSync(fd);
  }
}

describeWith(['Landlock', 'perl-base'], 'sandboxed hostile qemu-img', () => {
  let unconfined: Record<string, boolean>;
  let confined: Record<string, boolean>;
  beforeAll(async () => {
    unconfined = await attack({ hasSandbox: false });
    confined = await attack({ hasSandbox: true });
  });

  test('lets a sandboxed qemu-img read its input', () => {
    expect(confined['read its input']).toBe(true);
  });

  test.for(Object.keys(ATTACKS))('blocks an attempt by qemu-img to %s', (name) => {
    expect({ unconfined: unconfined[name], confined: confined[name] }).toEqual({ unconfined: true, confined: false });
  });

  // Some hosts block these even without the sandbox.
  test.for(Object.keys(HOST_DEPENDENT_ATTACKS))('blocks an attempt by qemu-img to %s', (name) => {
    expect(confined[name]).toBe(false);
  });

  test.for(['STDOUT', 'STDERR'])('kills a qemu-img that floods %s', async (stream) => {
    const { root, input } = await makeFiles();
    await fakeQemuImg(root, `#!/usr/bin/perl\nprint ${stream} 'x' x ${2 * MIB}; sleep 600`);
    await expect(measureImage(input, options)).rejects.toMatchObject({ code: 'SEEDER_IMAGE_REFUSED' });
  });

  test.for([
    ['keeps running', 'sleep 600'],
    ['exits', 'exit'],
  ])('rejects the image if qemu-img writes far more than it measured and then %s', async ([, ending]) => {
    const { root, input, output } = await makeFiles();
    // The data is random, because a file system may compress it.
    const write = `open(R, '<', '/dev/urandom'); read(R, $_, ${20 * MIB}); open(F, '+<', $ARGV[-1]); syswrite(F, $_)`;
    await fakeQemuImg(root, `#!/usr/bin/perl\n${write}; ${ending}`);
    const outcome = convertImage(input, output, options).catch((error: unknown) => error);
    let hasEnded = false;
    void outcome.then(() => (hasEnded = true));
    if (ending !== 'exit') await expect.poll(() => clock.advance(1000).then(() => hasEnded)).toBe(true);
    expect(await outcome).toMatchObject({ message: expect.stringContaining('wrote more than') });
  });

  test('rejects the image if qemu-img fakes the exit code of a sandbox failure', async () => {
    const { root, input } = await makeFiles();
    await fakeQemuImg(root, '#!/bin/sh\nexit 125');
    await expect(measureImage(input, options)).rejects.toMatchObject({ code: 'SEEDER_IMAGE_REFUSED' });
  });

  test.for(['-1', '"many"', 'null'])('rejects an invalid size of %s reported by qemu-img', async (required) => {
    const { root, input } = await makeFiles();
    await fakeQemuImg(root, `#!/bin/sh\necho '{"required": ${required}}'`);
    await expect(measureImage(input, options)).rejects.toThrow('an invalid size');
  });
});

describeWith(['perl-base'], 'qemu-img on a kernel without Landlock', () => {
  /** Runs Node.js under a seccomp filter that fails landlock_create_ruleset (444) with ENOSYS (38). */
  const nodeOfOldKernel = [
    '#!/usr/bin/perl',
    `my $filter = pack('(S C C L)4', 0x20, 0, 0, 0, 0x15, 0, 1, 444, 6, 0, 0, 0x50000 + 38, 6, 0, 0, 0x7fff0000);`,
    `syscall(${callNumber('prctl')}, 38, 1, 0, 0, 0);`,
    `syscall(${callNumber('prctl')}, 22, 2, pack('S x6 P', 4, $filter), 0, 0);`,
    `exec '${process.execPath}', @ARGV;`,
  ].join('\n');

  test('refuses to run qemu-img without Landlock, and reports the fix in a warning', async () => {
    const { root } = await makeFiles();
    const notes = join(root, 'notes');
    await fakeQemuImg(root, `#!/bin/sh\necho > ${notes}`);
    await writeFile(join(root, 'node'), nodeOfOldKernel, { mode: 0o700 });
    const { execPath } = process;
    onTestFinished(() => void (process.execPath = execPath));
    process.execPath = join(root, 'node');
    const warn = vi.fn();
    await expect(requireQemuImg(warn, options)).rejects.toMatchObject({ code: 'SEEDER_NO_QEMU_IMG' });
    expect(warn.mock.calls).toEqual([[expect.stringMatching(/Landlock: ENOSYS.*Use Linux 5.13/)]]);
    await expect(stat(notes)).rejects.toMatchObject({ code: 'ENOENT' });
  });
});

describeWith(['Landlock', 'qemu-utils'], 'real qemu-img', () => {
  test('converts a compressed image in the sandbox', async () => {
    const { root, input, output } = await makeFiles();
    const disk = Buffer.from(createSeededRandom(1).bytes(MIB)).fill('a', MIB / 2);
    await writeFile(join(root, 'disk'), disk);
    await run('qemu-img', ['convert', '-c', '-f', 'raw', '-O', 'qcow2', join(root, 'disk'), input.path]);
    await convertImage(input, output, { ...options, dataBytes: await measureImage(input, options) });
    expect((await readFile(output)).equals(disk)).toBe(true);
  });
});
