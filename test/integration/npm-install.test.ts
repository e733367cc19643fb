// Installs Quarry as a user without root does, outside any checkout. npm uses its configured registry.
import { execFileSync } from 'node:child_process';
import { chmod, mkdir, mkdtemp, readFile, rm, stat } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { dirname, join, resolve } from 'node:path';
import { runToEnd } from '@quarry/rig';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { version } from '../../packages/daemon/src/version.ts';
import { describeIf } from '../setup/describe-with.ts';
import { followOneMachinePage } from './support/one-machine.ts';

const root = resolve(import.meta.dirname, '../..');
const NOBODY = '65534';
const isRoot = process.getuid?.() === 0;
const SOURCES = ['tarball', 'git'] as const;

let directory: string;
const at = (...path: string[]) => join(directory, ...path);

/** Installs Quarry in a new home directory, and returns that with the prefix that runs a shell command there. */
async function installFrom(name: (typeof SOURCES)[number], makeSource: (home: string) => Promise<string>) {
  const home = at(name);
  await mkdir(home);
  const source = await makeSource(home);
  if (isRoot) execFileSync('chown', ['-R', NOBODY, home]);
  const variables = {
    HOME: home,
    PATH: `${home}/.local/bin:${dirname(process.execPath)}:/usr/bin:/bin`,
    NODE_EXTRA_CA_CERTS: process.env.NODE_EXTRA_CA_CERTS ?? '',
    npm_config_registry: (await runToEnd(['env', '-C', root, 'npm', 'config', 'get', 'registry'])).stdout.trim(),
    npm_config_prefix: `${home}/.local`,
    npm_config_allow_git: 'all',
  };
  const asUser = isRoot ? ['setpriv', '--reuid', NOBODY, '--regid', NOBODY, '--clear-groups'] : [];
  const assignments = Object.entries(variables).map((pair) => pair.join('='));
  const prefix = [...asUser, 'env', '-i', '-C', home, ...assignments, 'bash', '-c'];
  const run = async (command: string) => (await runToEnd([command], { prefix })).stdout;
  await run(`npm install --global "${source}" && rm -rf ~/q.git ~/*.tgz ~/.npm`);
  return { home, prefix, run };
}

async function pack(home: string): Promise<string> {
  const script = 'umask 077 && cd "$0" && npm pack --silent --pack-destination "$1"';
  const tarball = join(home, (await runToEnd(['sh', '-c', script, root, home])).stdout.trim());
  const modes = execFileSync('tar', ['-tvf', tarball], { encoding: 'utf8' }).match(/^\S+/gm);
  expect(new Set(modes)).toEqual(new Set(['-rw-r--r--', '-rwxr-xr-x']));
  expect((await stat(tarball)).size).toBeLessThan(10e6);
  return tarball;
}

/** Commits the working tree to a new repository, so that both installations have the same sources. */
async function commit(home: string): Promise<string> {
  const repository = join(home, 'q.git');
  const script = 'git init -q && git add --all && git -c user.name=test -c user.email=test commit -qm test';
  const variables = [`GIT_DIR=${repository}`, `GIT_WORK_TREE=${root}`, 'GIT_CONFIG_GLOBAL=/dev/null'];
  await runToEnd(['env', '-C', root, ...variables, 'sh', '-c', `${script} && git config --unset core.worktree`]);
  return `git+file://${repository}`;
}

describeIf(process.platform === 'linux' ? [] : ['Linux'], 'the npm package', () => {
  let users: Record<(typeof SOURCES)[number], Awaited<ReturnType<typeof installFrom>>>;
  beforeAll(async () => {
    directory = await mkdtemp(join(tmpdir(), 'quarry-npm-'));
    await chmod(directory, 0o755);
    users = { tarball: await installFrom('tarball', pack), git: await installFrom('git', commit) };
  }, 1_800_000);
  afterAll(() => rm(directory, { recursive: true, maxRetries: 3 }));

  test.for(SOURCES)('takes less than 40 MB and runs the demo when installed from %s', async (source) => {
    const { home, run } = users[source];
    for (const measure of ['--apparent-size', ''])
      expect(Number.parseInt(await run(`du --summarize --block-size=1 ${measure} ~/.local`), 10)).toBeLessThan(40e6);
    expect(await run('quarry --version')).toBe(`${version}\n`);
    const demo = await run('quarry demo --size 2MiB --link 1Gbit/s --json demo.json');
    expect(demo).toMatch(/quarry demo BASE.*quarry scan.*quarry simulate/s);
    expect(JSON.parse(await readFile(join(home, 'demo.json'), 'utf8'))).toMatchObject({ wrongBytes: 0 });
  });

  // The tests below therefore need only one of the installations.
  test('has the same files from both sources', async () => {
    const script = 'cd ~/.local && find . -printf "%p %M %l\\n" -type f -exec sha256sum {} + | sort';
    expect((await users.git.run(script)).split('\n')).toEqual((await users.tarball.run(script)).split('\n'));
  });

  test('runs the commands of the manual', async () => {
    const { home, prefix, run } = users.tarball;
    await followOneMachinePage(prefix, home);
    await run('head -c 4M /dev/urandom > base.img && cp base.img same.img');
    expect(await run('quarry scan base.img same.img')).toContain('same.img');
  });

  test('includes the load harness', async () => {
    const { home, run } = users.tarball;
    for (const help of ['quarry --help', 'quarry']) expect(await run(help)).toMatch(/^ {2}seed .*^ {2}simulate /ms);
    await run('quarry simulate --scenario same-image --hosts 4 --report report.html');
    expect(await readFile(join(home, 'report.html'), 'utf8')).toMatch(/"same-image.*<script type="module">.{10000}/s);
    expect(await run('quarry storm --list')).toContain('reference-cloud');
  });
});
