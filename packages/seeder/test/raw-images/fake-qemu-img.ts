/**
 * Replaces qemu-img with a script. The sandbox prevents the script from writing files, so tests observe it through
 * /proc.
 */
import { readdir, readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { vi } from 'vitest';

/** A script that passes the version check and hangs on every other command. */
export const HANGING = '#!/bin/sh\n[ "$1" = --version ] && exit\nexec /bin/sleep 600\n';

/** Returns the path of the script. Call `vi.unstubAllEnvs` afterwards. */
export async function fakeQemuImg(directory: string, script: string): Promise<string> {
  const path = join(directory, 'qemu-img');
  await writeFile(path, script, { mode: 0o700 });
  vi.stubEnv('PATH', directory);
  return path;
}

/** Returns the /proc directories of this process's children that are running `sleep`. */
export async function findHanging(): Promise<readonly string[]> {
  const pattern = new RegExp(`^\\d+ \\(sleep\\) \\w ${process.pid} `);
  const found: string[] = [];
  for (const name of await readdir('/proc')) {
    // Some entries are not processes, and a process can exit at any time.
    const state = await readFile(`/proc/${name}/stat`, 'utf8').catch(() => '');
    if (pattern.test(state)) found.push(`/proc/${name}`);
  }
  return found;
}
