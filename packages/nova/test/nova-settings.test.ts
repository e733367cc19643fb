import { mkdir, mkdtemp, rm, symlink, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import { readNovaFiles } from '../src/nova-settings.ts';

test('reports a configuration directory that cannot be listed, but not one that is missing', async () => {
  const root = await mkdtemp(join(tmpdir(), 'quarry-nova-settings-'));
  onTestFinished(() => rm(root, { recursive: true }));
  await mkdir(join(root, 'etc/nova'), { recursive: true });
  await writeFile(join(root, 'etc/nova/nova.conf'), '[DEFAULT]');
  // Use a symlink loop, which fails even for root, unlike missing permissions.
  const directory = join(root, 'etc/nova/nova.conf.d');
  await symlink(directory, directory);
  expect(await readNovaFiles({ root })).toEqual({ texts: ['[DEFAULT]'], unreadable: [`${directory} (ELOOP)`] });
});
