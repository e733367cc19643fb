/** Puts a script in the place of qemu-img. The sandbox lets it write no notes, so tests observe it in /proc. */
import { readdir, readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { vi } from 'vitest';

/** Passes the check of the version, and never ends otherwise. */
export const HANGING = '#!/bin/sh\n[ "$1" = --version ] && exit\nexec /bin/sleep 600\n';

/** Returns the path of the script. Call `vi.unstubAllEnvs` afterwards. */
export async function fakeQemuImg(directory: string, script: string): Promise<string> {
  const path = join(directory, 'qemu-img');
  await writeFile(path, script, { mode: 0o700 });
  vi.stubEnv('PATH', directory);
  return path;
}

/** Returns the directories in /proc of the children of this process that run `sleep`. */
export async function findHanging(): Promise<readonly string[]> {
  const pattern = new RegExp(`^\\d+ \\(sleep\\) \\w ${process.pid} `);
  const found: string[] = [];
  for (const name of await readdir('/proc')) {
    // Not each entry is a process, and a process can end at any time.
    const state = await readFile(`/proc/${name}/stat`, 'utf8').catch(() => '');
    if (pattern.test(state)) found.push(`/proc/${name}`);
  }
  return found;
}
