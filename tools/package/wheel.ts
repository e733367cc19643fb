// The package `quarry-nova` for pip, with the weigher and the plug-in. It is pure Python, and fits each architecture.
import { execFileSync } from 'node:child_process';
import { cpSync, mkdirSync, mkdtempSync, readdirSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

const root = join(import.meta.dirname, '../..');
/** The earliest time that a zip file can have. With a fixed time, two builds have the same bytes. */
const ZIP_EPOCH_SECONDS = '315532800';

/** Needs python3-setuptools and python3-wheel. Returns the path of the wheel in `directory`. */
export function makeWheel(directory: string): string {
  // setuptools writes beside its sources.
  const work = mkdtempSync(join(tmpdir(), 'quarry-wheel-'));
  try {
    for (const path of ['package.json', 'deploy/nova-plugin'])
      cpSync(join(root, path), join(work, path), { recursive: true });
    const cwd = join(work, 'deploy/nova-plugin');
    const env = { ...process.env, SOURCE_DATE_EPOCH: ZIP_EPOCH_SECONDS, PYTHONWARNINGS: 'ignore' };
    execFileSync('/usr/bin/python3', ['setup.py', '--quiet', 'bdist_wheel'], { cwd, env });
    const [name = ''] = readdirSync(join(cwd, 'dist'));
    mkdirSync(directory, { recursive: true });
    cpSync(join(cwd, 'dist', name), join(directory, name));
    return join(directory, name);
  } finally {
    rmSync(work, { recursive: true });
  }
}
