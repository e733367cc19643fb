import { spawnSync } from 'node:child_process';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { expect, onTestFinished, test } from 'vitest';
import { describeIf } from '../../../../test/setup/describe-with.ts';

const daemonScript = fileURLToPath(new URL('../../src/main.ts', import.meta.url));
/**
 * Arguments for `unshare` that run a command with an empty read-only file system mounted on a directory. The mount is
 * visible only to that command.
 */
const withReadOnly = ['--map-root-user', '--mount', 'sh', '-c', 'mount -t tmpfs -o ro tmpfs "$0" && exec "$@"'];
const canMount = spawnSync('unshare', [...withReadOnly, '/tmp', 'true']).status === 0;

describeIf(canMount ? [] : ['permission to mount a file system'], 'data directory on a read-only file system', () => {
  test('the daemon reports a read-only file system, even if several directory levels are missing', async () => {
    const directory = await mkdtemp(join(tmpdir(), 'quarry-read-only-'));
    onTestFinished(() => rm(directory, { recursive: true }));
    const data = join(directory, 'quarry', 'data');
    const node = [process.execPath, '--conditions=source', daemonScript, 'node', '--data', data];
    const { stderr, status } = spawnSync('unshare', [...withReadOnly, directory, ...node], { encoding: 'utf8' });
    expect(stderr).toContain(`cannot use the data directory ${data}: the file system is read-only.`);
    expect(status).toBe(7);
  });
});
