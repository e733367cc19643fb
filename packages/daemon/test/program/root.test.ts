// Operators often use root to run commands that write files for the daemon's user. These tests require root.
import { chown, lchown, mkdir, mkdtemp, rename, rm, symlink } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, test } from 'vitest';
import { describeIf } from '../../../../test/setup/describe-with.ts';
import { refusePlantedLinks } from '../../src/program/data-directory.ts';

const USER = 65_534;
let directory: string;
describeIf(process.getuid?.() === 0 ? [] : ['root'], 'writing to the data directory as root', () => {
  beforeEach(async () => {
    directory = await mkdtemp(join(tmpdir(), 'quarry-root-'));
    await chown(directory, USER, USER);
  });
  afterEach(() => rm(directory, { recursive: true }));

  test('refuses a data directory that contains a symbolic link owned by another user', async () => {
    await symlink('/etc', join(directory, 'link'));
    await lchown(join(directory, 'link'), USER, USER);
    await expect(refusePlantedLinks(directory)).rejects.toMatchObject({ code: 'DAEMON_DIRECTORY_UNUSABLE' });
  });

  test('refuses a data directory whose owner could hide symbolic links behind a path that is too long', async () => {
    // Each half is within the system's path length limit, but the combined path exceeds it.
    const half = join(...Array.from({ length: 10 }, () => 'x'.repeat(250)));
    const lower = join(directory, 'lower');
    const moved = join(directory, half, 'lower');
    await mkdir(join(directory, half), { recursive: true });
    await mkdir(join(lower, half), { recursive: true });
    await rename(lower, moved);
    const outcome = await refusePlantedLinks(directory).catch((error: unknown) => error);
    await rename(moved, lower); // otherwise the directory cannot be removed
    expect(outcome).toMatchObject({ code: 'DAEMON_DIRECTORY_UNUSABLE' });
  });
});
