// Root often types what the daemon's own user will have to read: as root only can it be tested.
import { chown, lchown, mkdir, mkdtemp, rename, rm, symlink, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, test } from 'vitest';
import { describeIf } from '../../../../test/setup/describe-with.ts';
import { openImageTarget } from '../../src/commands/image-target.ts';
import { refusePlantedLinks } from '../../src/commands/data-directory.ts';

const USER = 65_534;
let directory: string;
describeIf(process.getuid?.() === 0 ? [] : ['root'], 'a file that root makes', () => {
  beforeEach(async () => {
    directory = await mkdtemp(join(tmpdir(), 'quarry-root-'));
    await chown(directory, USER, USER);
  });
  afterEach(() => rm(directory, { recursive: true }));

  test.each([
    'file',
    'directory/shadow',
    'device',
    'own/shadow',
    'own-file',
    'own-slashes',
    'long/shadow',
    'directory/new',
  ])('is not written through the link %s of another user', async (name) => {
    await mkdir(join(directory, 'etc'));
    await writeFile(join(directory, 'etc/shadow'), 'secret');
    for (const [link, target] of Object.entries({ file: 'etc/shadow', directory: 'etc', device: '/dev/null' })) {
      await symlink(target, join(directory, link));
      await lchown(join(directory, link), USER, USER);
    }
    await symlink(join(directory, 'directory'), join(directory, 'own'));
    await symlink('directory/shadow', join(directory, 'own-file'));
    await symlink('directory//shadow', join(directory, 'own-slashes'));
    // Each target fits into a path, and both together do not.
    await symlink(`${'./'.repeat(1500)}longer`, join(directory, 'long'));
    await symlink(`${'./'.repeat(1500)}directory`, join(directory, 'longer'));
    const opening = openImageTarget(join(directory, name), { mayOverwrite: true, writeOut: async () => {} });
    await expect(opening).rejects.toMatchObject({ code: 'IMAGE_DESTINATION_UNUSABLE' });
    await expect(refusePlantedLinks(directory)).rejects.toMatchObject({ code: 'DAEMON_DIRECTORY_UNUSABLE' });
  });

  test('the owner of a directory cannot hide its links behind a path that is too long', async () => {
    // Each half is short enough for the system, and both together are not.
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
