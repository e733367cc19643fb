import { mkdtemp, readdir, readlink, rm, writeFile } from 'node:fs/promises';
import { tmpdir, userInfo } from 'node:os';
import { join } from 'node:path';
import { createVirtualClock } from '@quarry/runtime';
import type { Option } from 'commander';
import { describe, expect, onTestFinished, test, vi } from 'vitest';
import { settingOf } from '../../src/catalogs.ts';
import { allCommands } from '../../src/cli/command-help.ts';
import { SettingOption } from '../../src/cli/setting-option.ts';
import { createTerminal } from '../../src/cli/terminal.ts';
import { createProgram, runCli } from '../../src/program/run-cli.ts';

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
  return { code, ...printed };
}

describe('invalid command-line arguments', () => {
  test.each([
    [['frobnicate'], 'frobnicate'],
    [['fetch', 'x'], 'dest'],
    [['node', '--cache-size', 'much', '--data', '/tmp'], '--cache-size'],
    [['node', '--no-such-flag'], '--no-such-flag'],
    [['gc', '--max', 'lots'], '--max'],
    [['node', '--set', 'cache.maxByte=20GiB'], 'cache.maxBytes'],
    [['ban', 'compute-7'], '--reason'],
    [['audit', '--since', 'long ago'], '--since'],
    [['audit', '--since', '7'], '--since'],
    [['scan', '/tmp', '--rate', 'fast'], '--rate'],
    [['scan', '/tmp', '--sample', 'many'], '--sample'],
    [['seed', '/no/such/file'], '/no/such/file'],
    [['config', 'show', '--config', '/no/such.toml'], '/no/such.toml'],
  ])('exits with code 2 and identifies the invalid argument in %j', async (args, named) => {
    expect(await run(...args)).toEqual({ code: 2, out: '', err: expect.stringContaining(named) });
  });
});

/** Recognizes an option by its name, key or help text, so that one with the wrong parser is not overlooked. */
function quantityOf(option: Option): 'size' | 'rate' | undefined {
  if (!option.required && !option.optional) return undefined;
  const setting = option instanceof SettingOption ? `${option.key} ${settingOf(option.key).kind.description}` : '';
  const names = `${option.flags} ${setting}`;
  if (/\b(rate|speed|bandwidth)\b|PerSecond/.test(names) || /(B|bit)\/s/.test(option.description)) return 'rate';
  return /\b(size|bytes)\b|Bytes/.test(names) || /\d ?[kKMGT]i?B/.test(option.description) ? 'size' : undefined;
}

describe('sizes and rates on the command line', () => {
  const clock = createVirtualClock();
  const program = createProgram({
    clock,
    signal: new AbortController().signal,
    extendShutdownTimeout: () => {},
    terminal: () => createTerminal({ out: process.stdout, err: process.stderr }, clock, { isJson: false }),
  });
  const flags = allCommands(program).flatMap((command) => {
    const path = [command.parent, command].flatMap((one) => (one && one !== program ? one.name() : []));
    const operands = command.registeredArguments.filter(({ required }) => required).map(() => '/nonexistent');
    return command.options.flatMap((option) => {
      const quantity = quantityOf(option);
      const flag = option.long ?? '';
      return quantity ? [{ name: [...path, flag].join(' '), args: [...path, ...operands], flag, quantity }] : [];
    });
  });

  test('finds ordinary options, setting options and options that the help does not list', () => {
    expect(flags.map(({ name }) => name)).toEqual(
      expect.arrayContaining(['gc --max', 'compact --rate', 'limits --origin-rate', 'config check --pin-size']),
    );
  });

  const mistakes = {
    size: { '300': '300GiB', '1.5': '1.5GiB', '20000000000': '20000000000B', '5MB/s': 'a size', '-1GB': 'a size' },
    rate: { '300': '300MB/s', '300MB': '300MB/s', '300mb/s': '300Mbit/s', '0': '10kB/s', '300B/s': '10kB/s' },
  };
  test.for(flags)('$name requires a unit, and shows what to type', async ({ args, flag, quantity }) => {
    for (const [value, advice] of Object.entries({ ...mistakes[quantity], '': 'must be', NaN: 'must be' })) {
      const outcome = await run(...args, `${flag}=${value}`);
      // `quarry fuse` reports every invalid setting with the exit code that stops systemd from restarting it.
      expect(outcome, value).toEqual({ code: args[0] === 'fuse' ? 8 : 2, out: '', err: expect.stringContaining(flag) });
      expect(outcome.err).toContain(advice);
    }
  });

  test.for([
    ['--cache-size=20GB', { cache: { maxBytes: 20e9 } }],
    ['--cache-size=20GiB', { cache: { maxBytes: 20 * 2 ** 30 } }],
    ['--pin-size=0', { pins: { maxBytes: 0 } }],
    ['--origin-rate=300MB/s', { limits: { originBytesPerSecond: 300e6 } }],
    ['--origin-rate=1Gbit/s', { limits: { originBytesPerSecond: 125e6 } }],
  ] as const)('accepts %s', async ([flag, expected]) => {
    expect(JSON.parse((await run('config', 'show', '--json', flag)).out)).toMatchObject(expected);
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
