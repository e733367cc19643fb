// Repository-wide invariants that must hold in every clone, on any machine.
import { execFileSync, spawn, spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { daemonEnvironment, daemonFlags, nodeEnvironment } from '@quarry/rig';
import { expect, test } from 'vitest';
import { version } from '../packages/daemon/src/version.ts';

const root = resolve(import.meta.dirname, '..');

/**
 * Returns the matching lines of tracked files. Works even if the checkout belongs to another user, as is common in
 * containers.
 */
function gitGrep(pattern: string, ...paths: readonly string[]): string[] {
  try {
    const args = ['-c', 'safe.directory=*', 'grep', '-nIE', pattern, '--', ...paths];
    return execFileSync('git', args, { cwd: root, encoding: 'utf8' }).trim().split('\n');
  } catch (error) {
    if (error instanceof Error && 'status' in error && error.status === 1) return []; // no match
    throw error;
  }
}

test('no tracked file refers to a package registry, so that every machine uses its configured one', () => {
  expect(gitGrep('"private": true').length).toBeGreaterThan(0);
  expect(gitGrep('https?://[^/ "]*(npm|registry)[^/ "]*|registry[.][a-z0-9-]+[.][a-z]+')).toEqual([]);
  expect(gitGrep('"resolved": "[a-z+]+:')).toEqual([]);
});

test('only the root package.json has a version, and the program reports it', () => {
  expect(gitGrep('^ *"?version"? *[:=] *"?[0-9]+[.]', '*package.json', '*.cfg', '*.toml', '*.py')).toEqual([
    `package.json:3:  "version": "${version}",`,
  ]);
  // npm would look for a workspace package in the registry if it were required with a specific version.
  expect(gitGrep('"@quarry/[^"]+": "[^*]', '*.json')).toEqual([]);
});

test.for(['node', 'seeder'])('the %s systemd unit runs the bundle with the same flags as the benchmarks', (role) => {
  const unit = readFileSync(join(root, `deploy/systemd/quarry-${role}.service`), 'utf8');
  expect(unit).toContain(`node ${daemonFlags.join(' ')} /opt/quarry/dist/quarry.mjs `);
  const environment = Object.entries(role === 'node' ? nodeEnvironment : daemonEnvironment).map(
    ([name, value]) => `${name}=${value}`,
  );
  expect(unit).toContain(`Environment=${environment.join(' ')}\n`);
});

test('terminating npm also terminates the script that it started', async () => {
  const runs = `${5e8 + process.pid}`;
  const isRunning = (): boolean =>
    execFileSync('ps', ['-eo', 'args'], { encoding: 'utf8' }).includes(`src/main.ts --chaos --runs ${runs}`);
  const npm = spawn('npm', ['run', 'simulate', '--', '--chaos', '--runs', runs], { cwd: root, stdio: 'ignore' });
  await expect.poll(isRunning).toBe(true);
  npm.kill('SIGTERM');
  await expect.poll(isRunning).toBe(false);
});

test('npm run quarry explains that npm has consumed an option that was not preceded by --', () => {
  const args = ['run', '-s', 'quarry', 'status', '--data', 'seeder'];
  const { status, stderr } = spawnSync('npm', args, { cwd: root, encoding: 'utf8' });
  expect(stderr).toContain('npm consumed the option --data');
  expect(status).toBe(2);
});
