// Adds the data directories and the `--json` fields of a commit to this directory. See README.md.
import { execFileSync } from 'node:child_process';
import { mkdir, mkdtemp, readdir, readFile, rm, writeFile } from 'node:fs/promises';
import { hostname, tmpdir } from 'node:os';
import { join } from 'node:path';
import { createCluster } from '@quarry/rig';
import { bundlePrevious } from '../../tools/previous-build.ts';
import { WRITTEN_AT_MS, type HostName } from './commands.ts';
import { listFields } from './json-fields.ts';
import { readBack } from './read-back.ts';
import { runScenario } from './scenario.ts';

const HOSTS: readonly HostName[] = ['controller', 'compute-1'];
/** Makes SIGUSR2 fire the pending ten-minute timers, such as the one that samples the readiness of snapshots. */
const SKIP_TEN_MINUTES = `const timers = new Map(); const { setTimeout: start, clearTimeout: clear } = globalThis;
  globalThis.setTimeout = Object.assign((callback, ms, ...args) => {
    const timer = start(callback, ms, ...args);
    if (ms > 599000 && ms <= 600000) timers.set(timer, callback);
    return timer;
  }, start);
  globalThis.clearTimeout = (timer) => { timers.delete(timer); clear(timer); };
  process.on('SIGUSR2', () => [...timers].forEach(([timer, callback]) => { clearTimeout(timer); callback(); }));`;

const [commit, ...flags] = process.argv.slice(2);
if (commit === undefined) throw new TypeError('usage: freeze.ts COMMIT [--no-fields]');
const script = await bundlePrevious(commit);
const target = join(import.meta.dirname, commit.slice(0, 9));
const archive = join(target, 'data.tar.gz');
const root = await mkdtemp(join(tmpdir(), 'quarry-freeze-'));
try {
  const nodeOptions = [`--import=data:text/javascript,${encodeURIComponent(SKIP_TEN_MINUTES)}`];
  const build = { script, nodeOptions, variables: { TZ: 'UTC' } };
  await using cluster = await createCluster({ ...build, root, wallMs: WRITTEN_AT_MS });
  const outputs = await runScenario(cluster, { isFrozen: true });
  for (const host of HOSTS) await refuseLocalNames(join(root, host));
  await mkdir(target);
  const neutral = ['--sort=name', '--owner=0', '--group=0', '--numeric-owner', `--mtime=@${WRITTEN_AT_MS / 1000}`];
  execFileSync('tar', [...neutral, '-czf', archive, '-C', root, ...HOSTS]);
  await rm(join(root, 'fetched'));
  await writeFile(join(target, 'contents.json'), `${JSON.stringify(await readBack(root, build), undefined, 2)}\n`);
  if (!flags.includes('--no-fields'))
    await writeFile(join(target, 'fields.txt'), `${listFields(outputs).join('\n')}\n`);
} finally {
  await rm(root, { recursive: true, force: true });
}

async function refuseLocalNames(directory: string): Promise<void> {
  for (const entry of await readdir(directory, { recursive: true, withFileTypes: true })) {
    const path = join(entry.parentPath, entry.name);
    const bytes = entry.isFile() ? await readFile(path) : Buffer.alloc(0);
    const found = [root, script, `"${hostname()}"`].find((name) => bytes.includes(name));
    if (found) throw new Error(`${path} contains ${found}`);
  }
}
