// Join tokens with default options: how long and how often they work, and where they must never appear.
import { execFile } from 'node:child_process';
import { existsSync } from 'node:fs';
import { readFile, stat, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { promisify } from 'node:util';
import {
  createCluster,
  daemonScript,
  findFreePort,
  flagArgs,
  nodeCommand,
  runInProcess,
  runQuarry,
  type Cluster,
  type Member,
} from '@quarry/rig';
import { afterAll, beforeAll, expect, test } from 'vitest';
import type { JoinTokenSummary } from '../../packages/daemon/src/control/control-api.ts';

const run = promisify(execFile);
let cluster: Cluster;
let seeder: Member;
let listen: string;
const at = (...path: string[]): string => join(cluster.root, ...path);
const startSeeder = (): Promise<Member> => cluster.startSeeder([at('image.raw')], flagArgs({ listen }));
const show = async (...flags: string[]): Promise<JoinTokenSummary> =>
  JSON.parse((await runInProcess(['join', '--show', '--json', '--data', seeder.directory, ...flags])).out);
const joinArgs = (name: string): string[] => ['join', '--no-start', '-c', at(`${name}.toml`), '--data', at(name)];
const joinAs = (name: string, token: string) => runInProcess([...joinArgs(name), token]);
const hasClusterKey = (name: string): boolean => existsSync(at(name, 'cluster.key'));

beforeAll(async () => {
  cluster = await createCluster();
  listen = `/ip4/127.0.0.1/tcp/${await findFreePort()}`;
  await writeFile(at('image.raw'), 'A seeder needs an image.');
  seeder = await startSeeder();
});
afterAll(() => cluster.stop());

test.each([
  [['--seeder'], 10],
  [[], 24 * 60],
])('a token issued with %j is valid for %i minutes', async (flags, minutes) => {
  const beforeMs = Date.now();
  const issuedMs = (await show(...flags)).expiresMs - minutes * 60_000;
  expect(issuedMs).toBeGreaterThan(beforeMs - 1000);
  expect(issuedMs).toBeLessThan(Date.now() + 1000);
});

test('a seeder token admits one host, even if the seeder crashes afterward', async () => {
  const { token } = await show('--seeder');
  await writeFile(at('file'), '');
  await writeFile(at('unwritable.toml'), `[network]\nclusterKeyFile = "${at('file', 'key')}"\n`);
  expect(await joinAs('unwritable', token)).toMatchObject({ code: 2, err: expect.stringContaining('cannot write') });
  expect(await joinAs('first', token)).toMatchObject({ code: 0 });
  await seeder.process.kill();
  seeder = await startSeeder();
  expect(await joinAs('second', token)).toMatchObject({ code: 2, err: expect.stringContaining('already been used') });
  expect([hasClusterKey('first'), hasClusterKey('second')]).toEqual([true, false]);
  // Playbooks repeat the command on a host that has already joined.
  expect(await joinAs('first', token)).toMatchObject({ code: 0 });
});

/** Runs a command on a terminal, types KEYS at its prompt, and prints the screen, the exit code and the echo mode. */
const ON_TERMINAL = `
import os, pty, sys, termios
pid, fd = pty.fork()
if pid == 0: os.execvp(sys.argv[1], sys.argv[1:])
screen, keys = b'', os.environ['KEYS'].encode()
try:
    while part := os.read(fd, 4096):
        screen += part
        if keys and b'Paste the token' in screen: keys = keys[os.write(fd, keys):]
except OSError: pass
code = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
print(screen.decode(), f'exit {code}, echo {bool(termios.tcgetattr(fd)[3] & termios.ECHO)}')`;

test.each([
  ['prompt', [], '\r', 0],
  ['standard-input', ['--token-file', '-'], '\r', 0],
  ['interrupted', [], '\u0003', 130],
])('a terminal does not display a pasted token (%s)', async (name, flags, lastKey, code) => {
  const { token } = await show('--seeder');
  const command = nodeCommand(daemonScript, ...joinArgs(name), ...flags);
  const env = { ...process.env, KEYS: `\r  ${token}${lastKey}` };
  const { stdout } = await run('python3', ['-c', ON_TERMINAL, ...command], { env, timeout: 60_000 });
  expect(stdout).not.toContain('qjoin1_');
  expect(stdout).toContain(`exit ${code}, echo True`);
  expect(hasClusterKey(name)).toBe(code === 0);
});

test('error messages do not quote a token that was passed in the wrong place', async () => {
  const { token } = await show();
  for (const args of [['--token-file', token], ['--json', '--token-file', token], [`--token=${token}`]]) {
    const { code, err } = await runQuarry([...joinArgs('mistaken'), ...args]);
    expect({ code, err }).toEqual({ code: 2, err: expect.stringContaining('qjoin1_[redacted]') });
    expect(err).not.toContain(token);
  }
});

test.each([['join', '--show'], ['console']])(
  'other users cannot read the file that %s is redirected to',
  async (...args) => {
    const file = at(`${args[0]}.out`);
    const command = nodeCommand(daemonScript, ...args, '--data', seeder.directory);
    await run('sh', ['-c', 'umask 022; "$@" > "$0"', file, ...command]);
    expect(await readFile(file, 'utf8')).toMatch(/qjoin1_|#token=/);
    expect((await stat(file)).mode & 0o777).toBe(0o600);
  },
);
