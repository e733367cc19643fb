import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempDisposable, open } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { expect, onTestFinished, test } from 'vitest';

const run = promisify(execFile);
const quarry = ['--conditions=source', join(import.meta.dirname, '../../src/main.ts')];
const PIPE_BYTES = 65_536;

// Nothing else keeps this script's process alive, just as in a daemon that has closed its listeners.
const SCRIPT = `
  import { systemClock } from '@quarry/runtime';
  import { createCleanStop } from '../../src/program/clean-stop.ts';
  createCleanStop(systemClock, () => {
    console.log('the stop was not complete');
    process.exit(0);
  }).stop('SIGTERM');
  await new Promise(() => {});
`;

test('reports a hung shutdown step even if no open handle keeps the process alive', async () => {
  const args = ['--conditions=source', '--input-type=module', '--eval', SCRIPT];
  const { stdout } = await run(process.execPath, args, { cwd: import.meta.dirname });
  expect(stdout).toBe('the stop was not complete\n');
});

test('a second signal ends a process that is blocked in a file read', async () => {
  await using directory = await mkdtempDisposable(join(tmpdir(), 'quarry-exit-'));
  const keyFile = join(directory.path, 'key');
  await run('mkfifo', ['--mode=600', keyFile]);
  const flags = ['--data', join(directory.path, 'data'), '--cluster-key-file', keyFile];
  const seeder = spawn(process.execPath, [...quarry, 'seed', ...flags], { stdio: ['ignore', 'ignore', 'pipe'] });
  onTestFinished(() => void seeder.kill('SIGKILL'));
  let errors = '';
  seeder.stderr.on('data', (text: Buffer) => (errors += text.toString()));
  const closed = once(seeder, 'close');
  // Opening the named pipe blocks until the seeder opens the other end. The seeder's read then blocks indefinitely.
  await using _writer = await open(keyFile, 'w');
  seeder.kill('SIGTERM');
  await expect.poll(() => errors).toContain('exited before shutdown was complete');
  seeder.kill('SIGTERM');
  expect(await closed).toEqual([null, 'SIGTERM']);
});

/** Runs a shell script in which "$@" expands to the `quarry` command with the given arguments. */
const inShell = (script: string, ...argv: string[]) =>
  run('sh', ['-c', script, 'sh', process.execPath, ...quarry, ...argv]);

test.concurrent.each([
  ['result', ['config', 'docs']],
  ['error', ['nonsense']],
])('a slow reader receives the complete %s of a command that has already finished', async (_, argv) => {
  const slow = await inShell(`(head -c ${PIPE_BYTES} /dev/zero; "$@" 2>&1) | (sleep 10; cat)`, ...argv);
  const fast = await inShell('"$@" 2>&1 | cat', ...argv);
  expect(slow.stdout.slice(PIPE_BYTES)).toBe(fast.stdout);
});

test('a command fails if its standard output is on a full disk', async () => {
  await expect(inShell('"$@" > /dev/full', 'config', 'docs')).rejects.toMatchObject({
    code: 7,
    stderr: expect.stringMatching(/^quarry: cannot write to standard output: ENOSPC.*\[CLI_OUTPUT_LOST]\n$/),
  });
});

test.each(['config docs', '--help'])(
  '%s fails if only part of its output can be written to a file',
  async (command) => {
    await using directory = await mkdtempDisposable(join(tmpdir(), 'quarry-exit-'));
    const result = inShell(`ulimit -f 1; "$@" > ${directory.path}/output`, ...command.split(' '));
    await expect(result).rejects.toMatchObject({ code: 7, stderr: expect.stringContaining('CLI_OUTPUT_LOST') });
  },
);

test('a command keeps its exit code if it cannot print its error message', async () => {
  await expect(inShell('"$@" 2> /dev/full', 'nonsense')).rejects.toMatchObject({ code: 2 });
});
