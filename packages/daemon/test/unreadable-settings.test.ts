import { spawnSync } from 'node:child_process';
import { chmod, mkdir, mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';

/**
 * Root can read everything, so the script drops to an unprivileged user. It uses a relative path, because that user
 * might not have access to the parent directories.
 */
const SCRIPT = `
  const { layersOf } = await import(${JSON.stringify(new URL('../src/config/config-files.ts', import.meta.url).href)});
  if (process.getuid() === 0) process.setuid(65534);
  layersOf('quarry.toml');`;

test('fails on an unreadable drop-in directory instead of ignoring it', async () => {
  const directory = await mkdtemp(join(tmpdir(), 'quarry-settings-'));
  onTestFinished(() => rm(directory, { recursive: true }));
  await chmod(directory, 0o755);
  await writeFile(join(directory, 'quarry.toml'), '');
  await mkdir(join(directory, 'quarry.d'), { mode: 0o000 });
  const args = ['--conditions=source', '--input-type=module', '--eval', SCRIPT];
  const { stderr } = spawnSync(process.execPath, args, { cwd: directory, encoding: 'utf8' });
  await chmod(join(directory, 'quarry.d'), 0o700);
  expect(stderr).toContain('cannot read the settings in quarry.d');
});
