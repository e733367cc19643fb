import { mkdtemp, readdir, readlink, rm, writeFile } from 'node:fs/promises';
import { tmpdir, userInfo } from 'node:os';
import { join } from 'node:path';
import { describe, expect, onTestFinished, test, vi } from 'vitest';
import { runCli } from '../../src/program/run-cli.ts';

/** Runs a command in this process, and returns its exit code and output. */
async function run(...args: string[]): Promise<{ code: number; out: string; err: string }> {
  const printed = { out: '', err: '' };
  const capture = (stream: NodeJS.WriteStream, name: 'out' | 'err'): void => {
    const spy = vi.spyOn(stream, 'write').mockImplementation((text) => {
      printed[name] += String(text);
      return true;
    });
    onTestFinished(() => spy.mockRestore());
  };
  capture(process.stdout, 'out');
  capture(process.stderr, 'err');
  const code = await runCli(args, new AbortController().signal, () => {});
  process.exitCode = undefined; // some commands set it, and other tests share this process
  return { code, ...printed };
}

describe('invalid command-line arguments', () => {
  test.each([
    [['frobnicate'], 'frobnicate'],
    [['fetch', 'x'], 'dest'],
    [['node', '--cache-size', 'much', '--data', '/tmp'], '--cache-size'],
    [['node', '--no-such-flag'], '--no-such-flag'],
    [['gc', '--max', 'lots'], '--max'],
    [['gc', '--max', '20'], '--max'],
    [['node', '--cache-size', '20', '--data', '/tmp'], '--cache-size'],
    [['node', '--set', 'cache.maxByte=20GiB'], 'cache.maxBytes'],
    [['ban', 'compute-7'], '--reason'],
    [['audit', '--since', 'long ago'], '--since'],
    [['scan', '/tmp', '--rate', 'fast'], '--rate'],
    [['scan', '/tmp', '--sample', 'many'], '--sample'],
    [['seed', '/no/such/file'], '/no/such/file'],
    [['config', 'show', '--config', '/no/such.toml'], '/no/such.toml'],
  ])('exits with code 2 and identifies the invalid argument in %j', async (args, named) => {
    expect(await run(...args)).toEqual({ code: 2, out: '', err: expect.stringContaining(named) });
  });
});

test('a command that needs a daemon reports that none is running, and creates no files', async () => {
  const directory = await mkdtemp(join(tmpdir(), 'quarry-idle-'));
  onTestFinished(() => rm(directory, { recursive: true }));
  const data = join(directory, 'data');
  for (const args of [['fetch', 'debian-12', '-'], ['images'], ['pin'], ['gc'], ['console'], ['audit']]) {
    const { code, err } = await run(...args, '--data', data);
    expect(code, args[0]).toBe(4);
    expect(err).toContain('no daemon');
  }
  expect(await readdir(directory)).toEqual([]);
});

test('a daemon without a certificate explains how to obtain one', async () => {
  const directory = await mkdtemp(join(tmpdir(), 'quarry-keyless-'));
  onTestFinished(() => rm(directory, { recursive: true }));
  const { code, err } = await run('node', '--data', directory, '--listen', '/ip4/127.0.0.1/tcp/0');
  expect(code).toBe(2);
  expect(err).toContain('quarry join --show');
});

test('base-directory creates the directory only if the host needs it, and keeps it afterwards', async () => {
  const directory = await mkdtemp(join(tmpdir(), 'quarry-base-'));
  onTestFinished(() => rm(directory, { recursive: true }));
  const link = join(directory, 'link');
  const config = join(directory, 'quarry.toml');
  const runWith = async (setting: string): Promise<void> => {
    await writeFile(config, `[nova]\ninstancesPath = "${directory}"\n${setting}\n`);
    const outcome = await run('base-directory', '--user', userInfo().username, '--link', link, '--config', config);
    expect(outcome).toMatchObject({ code: 0, err: '' });
  };
  await runWith('');
  expect(await readdir(directory)).toEqual(['quarry.toml']);
  await runWith('url = "http://nova"');
  await runWith('');
  expect(await readlink(link)).toBe(join(directory, '_base/quarry'));
  expect(await readdir(link)).toEqual([]);
});
