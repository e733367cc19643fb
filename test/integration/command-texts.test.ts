// Tests the human-readable output of commands. Most other tests run them with --json.
import { execFile, spawn, spawnSync } from 'node:child_process';
import { hash } from 'node:crypto';
import { once } from 'node:events';
import { mkdir, mkdtemp, readFile, utimes, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { createCluster, daemonScript, nodeCommand, startProcess, type Cluster, type Member } from '@quarry/rig';
import { createSeededRandom } from '@quarry/runtime';
import { afterAll, beforeAll, expect, onTestFinished, test, vi } from 'vitest';
import { describeIf } from '../setup/describe-with.ts';

const run = promisify(execFile);

let cluster: Cluster;
let seeder: Member;
let node: Member;
const at = (...path: string[]): string => join(cluster.root, ...path);

/** Runs a command that must succeed, and returns its output. */
async function textOf(...args: string[]): Promise<string> {
  const { code, out, err } = await cluster.run(...args);
  expect(code, err).toBe(0);
  expect(out).not.toMatch(/undefined|NaN|\[object /);
  return out;
}

const on = (member: Member, ...args: string[]): Promise<string> => textOf(...args, '--data', member.directory);

beforeAll(async () => {
  cluster = await createCluster({ daemons: 'in-process' });
  await mkdir(at('images'));
  const random = createSeededRandom(1);
  for (const name of ['one.raw', 'two.raw']) {
    await writeFile(at('images', name), random.bytes(2 ** 20));
    await utimes(at('images', name), 1, 1); // The watcher defers recently modified files.
  }
  seeder = await cluster.startSeeder([], ['--origin', 'directory', '--origin-path', at('images'), '--watch', '1m']);
  node = await cluster.startNode('node', ['--bootstrap', seeder.address]);
  const isSeeded = async (): Promise<boolean> => (await on(seeder, 'watch')).includes('2 seeded');
  await vi.waitUntil(isSeeded, { timeout: 120_000 });
});
afterAll(() => cluster.stop());

test('watch shows the last poll and the images in a given stage', async () => {
  const text = await on(seeder, 'watch', '--stage', 'seeded');
  expect(text).toMatch(/^last poll +\d{4}-.*: 2 listed in /m);
  expect(text).toMatch(/two.raw +1.00 MiB +seeded/);
});

test('images lists a downloaded image, and explain shows the download and its purpose', async () => {
  await on(node, 'fetch', 'one.raw', at('fetched.raw'));
  expect(await on(node, 'images')).toMatch(/^one.raw +1.00 MiB +1.00 MiB /m);
  await expect.poll(() => on(node, 'explain')).toMatch(/one.raw +quarry fetch .* 1.00 MiB +1.00 MiB /);
  expect(await on(node, 'explain', 'one.raw')).toMatch(/1.00 MiB from seeders.*Purpose: quarry fetch.*█/s);
});

test('prefetch rejects a host count that exceeds the cluster size', async () => {
  const refused = await cluster.run('prefetch', 'one.raw', '--hosts', '2', '--data', seeder.directory);
  expect(refused).toMatchObject({ code: 2, err: expect.stringContaining('--hosts is 2') });
});

test('status --watch prints lines until it is interrupted', async () => {
  const watch = startProcess('status', nodeCommand(daemonScript, 'status', '--watch', '--data', node.directory));
  onTestFinished(() => watch.kill());
  const line = await watch.findLine((text) => /^\d{4}-.*Z /.test(text), { signal: new AbortController().signal });
  expect(line).not.toMatch(/undefined|NaN/);
});

test('fetch writes an image to a pipe and its summary to standard error', async () => {
  const [file = '', ...args] = nodeCommand(daemonScript, 'fetch', 'two.raw', '-', '--data', node.directory);
  const { stdout, stderr } = await run(file, args, { encoding: 'buffer', maxBuffer: 2 ** 21 });
  expect(stdout.equals(await readFile(at('images', 'two.raw')))).toBe(true);
  expect(String(stderr)).toContain('1.00 MiB');
});

/** Runs a shell script in which "$@" is a command that writes two.raw to standard output. */
const withFetch = (script: string) =>
  run('sh', ['-c', script, 'sh', ...nodeCommand(daemonScript, 'fetch', 'two.raw', '-', '--data', node.directory)]);

test.each([0, 1000, 2047])('fetch fails if standard output accepts only %i of 2048 blocks', async (blocks) => {
  await expect(withFetch(`ulimit -f ${blocks}; "$@" > ${at('short.raw')}`)).rejects.toMatchObject({
    code: 7,
    stderr: expect.stringMatching(/^quarry: cannot write to standard output: EFBIG.*\n$/),
  });
});

test('fetch fails with EPIPE if the reader closes the pipe', async () => {
  const { stderr } = await withFetch('("$@"; echo "exit code $?" >&2) | head -c 1 > /dev/null');
  expect(stderr).toMatch(/^quarry: cannot write to standard output: .*EPIPE.*\nexit code 7\n$/);
});

/** Fetches two.raw in a new directory that contains a symlink and a `file` with the text "old". */
async function fetchRedirected(rest: string): Promise<{ code: string; file: Buffer }> {
  const cwd = await mkdtemp(at('redirected-'));
  const command = nodeCommand(daemonScript, 'fetch', '--data', node.directory, 'two.raw');
  const script = `
    printf old > file
    mkdir one two
    ln -s ../two one/link
    fetch() { "$@"; echo $? > code; }
    fetch "$@" ${rest}`;
  await run('bash', ['-c', script, 'bash', ...command], { cwd });
  return { code: await readFile(join(cwd, 'code'), 'utf8'), file: await readFile(join(cwd, 'file')) };
}

test.each([
  '- | dd of=file bs=4M conv=fsync',
  'file --overwrite >> file',
  'one/link/../file --overwrite > /dev/null 2>&1',
])('fetch to %s writes the image without mixing in messages', async (rest) => {
  const { code, file } = await fetchRedirected(rest);
  expect(code).toBe('0\n');
  expect(file.equals(await readFile(at('images', 'two.raw')))).toBe(true);
});

test.each(['- >> file 2>&1', "''", "$'caf\\351'"])(
  'fetch to %s is rejected before any image data is written',
  async (rest) => {
    const { code, file } = await fetchRedirected(rest);
    expect(code).toBe('2\n');
    expect(file.toString()).toMatch(
      /^old(quarry: the image and messages would both be written to standard output: .*\n)?$/,
    );
  },
);

test('fetch writes to standard output only after verifying the expected hash', async () => {
  const image = await readFile(at('images', 'two.raw'));
  const fetchExpecting = (bytes: Buffer) => fetchRedirected(`- --expect-hash sha512:${hash('sha512', bytes)} > file`);
  expect(await fetchExpecting(Buffer.alloc(1))).toEqual({ code: '5\n', file: Buffer.alloc(0) });
  expect((await fetchExpecting(image)).file.equals(image)).toBe(true);
});

test('fetch allows both the image and messages to be redirected to /dev/null', async () => {
  expect((await fetchRedirected('- > /dev/null 2>&1')).code).toBe('0\n');
});

test('status --watch exits when the reader closes the pipe', async () => {
  const watch = nodeCommand(daemonScript, 'status', '--watch', '--data', node.directory);
  const { stderr } = await run('sh', ['-c', '("$@"; echo "exit code $?" >&2) | true', 'sh', ...watch]);
  expect(stderr).toBe('exit code 0\n');
});

test.each(['node', 'seed'])(
  'quarry %s keeps running until SIGTERM even if its output is on a full disk',
  async (role) => {
    const data = ['--data', at(`full-${role}`)];
    const network = ['--cluster-key-file', cluster.keyFile, '--listen', '/ip4/127.0.0.1/tcp/0'];
    const command = nodeCommand(daemonScript, role, ...data, ...network);
    const daemon = spawn('sh', ['-c', 'exec "$@" > /dev/full 2>&1', 'sh', ...command]);
    onTestFinished(() => void daemon.kill('SIGKILL'));
    const closed = once(daemon, 'close');
    await expect.poll(async () => (await cluster.run('status', ...data)).code).toBe(0);
    await textOf('images', ...data);
    daemon.kill('SIGTERM');
    expect(await closed).toEqual([0, null]);
  },
);

const hasLoopDevice = process.getuid?.() === 0 && spawnSync('losetup', ['--find']).status === 0;

describeIf(hasLoopDevice ? [] : ['permission to attach a loop device'], 'a block device as standard output', () => {
  test('fetch writes the image to a block device', async () => {
    await writeFile(at('disk'), Buffer.alloc(2 ** 20));
    const device = (await run('losetup', ['--find', '--show', at('disk')])).stdout.trim();
    onTestFinished(async () => void (await run('losetup', ['--detach', device])));
    await withFetch(`"$@" > ${device}`);
    expect((await readFile(device)).equals(await readFile(at('images', 'two.raw')))).toBe(true);
  });
});

test('purge and gc report how much space they freed', async () => {
  expect(await on(node, 'purge', 'two.raw')).toBe('Deleted 1 image from this host and freed 1.00 MiB.\n');
  expect(await on(node, 'gc', '--max', '1KiB')).toMatch(/^Freed 1.00 MiB/);
});

test('limits and ban print their changes, and audit lists them', async () => {
  expect(await on(seeder, 'limits', '--upload-rate', '5MiB/s')).toContain('5.00 MiB/s');
  expect(await on(seeder, 'ban')).toBe('No hosts are banned.\n');
  await on(seeder, 'ban', node.id, '--reason', 'broken disk');
  expect(await on(seeder, 'ban')).toMatch(new RegExp(`${node.id} .* broken disk`));
  const audit = await on(seeder, 'audit');
  expect(audit).toMatch(/limits by .* on this host - upload rate: unlimited → 5.00 MiB\/s$/m);
  expect(audit).toMatch(/ban by .* on this host .*broken disk/);
});
