// Installs Quarry as a user without root does, on Node 20 and outside any checkout. npm uses its configured registry.
// The git route installs the last commit, not the working tree.
import { execFileSync } from 'node:child_process';
import { chmod, mkdir, mkdtemp, readFile, rm, stat } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { runToEnd } from '@quarry/rig';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { version } from '../../packages/daemon/src/version.ts';
import { describeIf } from '../setup/describe-with.ts';
import { followOneMachinePage } from './support/one-machine.ts';

const root = resolve(import.meta.dirname, '../..');
const NODE_20 = [`node-linux-${process.arch}@20.20.2`, 'npm@10.9.10'];
const NOBODY = '65534';
const isRoot = process.getuid?.() === 0;

let directory: string;
const at = (...path: string[]) => join(directory, ...path);
const npm = async (...args: string[]) => (await runToEnd(['env', '-C', root, 'npm', ...args])).stdout.trim();

/** Creates a user's home directory, and returns it with the prefix that runs a shell command there. */
async function createUser(name: string) {
  const home = at(name);
  await mkdir(home);
  execFileSync('git', ['-c', 'safe.directory=*', 'clone', '-q', '--bare', '--no-hardlinks', root, join(home, 'q.git')]);
  if (isRoot) execFileSync('chown', ['-R', NOBODY, home]);
  const variables = {
    HOME: home,
    PATH: `${home}/.local/bin:${at('node-20/node_modules/.bin')}:/usr/bin:/bin`,
    NODE_EXTRA_CA_CERTS: process.env.NODE_EXTRA_CA_CERTS ?? '',
    npm_config_registry: await npm('config', 'get', 'registry'),
    npm_config_prefix: `${home}/.local`,
  };
  const asUser = isRoot ? ['setpriv', '--reuid', NOBODY, '--regid', NOBODY, '--clear-groups'] : [];
  const assignments = Object.entries(variables).map((pair) => pair.join('='));
  const prefix = [...asUser, 'env', '-i', '-C', home, ...assignments, 'bash', '-c'];
  const run = async (command: string) => (await runToEnd([command], { prefix })).stdout;
  return { home, prefix, run };
}

describeIf(process.platform === 'linux' ? [] : ['Linux'], 'the npm package', () => {
  beforeAll(async () => {
    directory = await mkdtemp(join(tmpdir(), 'quarry-npm-'));
    await chmod(directory, 0o755);
    await npm('install', '--ignore-scripts', '--prefix', at('node-20'), ...NODE_20);
  });
  afterAll(() => rm(directory, { recursive: true, maxRetries: 3 }));

  async function pack(): Promise<string> {
    const script = 'umask 077 && cd "$0" && npm pack --silent --pack-destination "$1"';
    const tarball = at((await runToEnd(['sh', '-c', script, root, directory])).stdout.trim());
    await chmod(tarball, 0o644);
    const modes = execFileSync('tar', ['-tvf', tarball], { encoding: 'utf8' }).match(/^\S+/gm);
    expect(new Set(modes)).toEqual(new Set(['-rw-r--r--', '-rwxr-xr-x']));
    expect((await stat(tarball)).size).toBeLessThan(10e6);
    return tarball;
  }

  test.for([
    ['a tarball', pack],
    ['a git URL', async (): Promise<string> => 'git+file://$HOME/q.git'],
  ] as const)(
    'runs the manual and the load harness when installed from %s',
    { timeout: 900_000 },
    async ([name, source]) => {
      const { home, prefix, run } = await createUser(name.replaceAll(' ', '-'));
      expect(await run('node --version')).toMatch(/^v20[.]/);
      await run(`npm install --global "${await source()}" && rm -r ~/q.git ~/.npm`);
      expect(await run('quarry --version')).toBe(`${version}\n`);
      expect(await run('quarry --help')).toMatch(/^ {2}seed .*^ {2}simulate /ms);

      await followOneMachinePage(prefix, home);

      await run('head -c 4M /dev/urandom > base.img && cp base.img same.img');
      expect(await run('quarry scan base.img same.img')).toContain('same.img');

      const demo = await run('quarry demo --size 2MiB --link 1Gbit/s --json demo.json');
      expect(demo).toMatch(/quarry demo BASE.*quarry scan.*quarry simulate/s);
      expect(JSON.parse(await readFile(join(home, 'demo.json'), 'utf8'))).toMatchObject({ wrongBytes: 0 });

      await run('quarry simulate --scenario same-image --hosts 4 --report report.html');
      expect(await readFile(join(home, 'report.html'), 'utf8')).toMatch(/"same-image.*<script type="module">.{10000}/s);
      expect(await run('quarry storm --list')).toContain('reference-cloud');
    },
  );
});
