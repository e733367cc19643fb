// Builds the `quarry-nova` wheel, which contains the Nova weigher and plugin. It is pure Python, so it works on any
// architecture.
import { execFileSync } from 'node:child_process';
import { cpSync, mkdirSync, mkdtempSync, readdirSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { normalizeModes } from './normalize-modes.ts';

const root = join(import.meta.dirname, '../..');
/** The earliest timestamp that the zip format supports. A fixed timestamp makes the build reproducible. */
const ZIP_EPOCH_SECONDS = '315532800';

/** Builds the wheel in `directory` and returns its path. Requires python3-setuptools and python3-wheel. */
export function makeWheel(directory: string): string {
  // Build from a copy, because setuptools writes into the source directory.
  const work = mkdtempSync(join(tmpdir(), 'quarry-wheel-'));
  try {
    for (const path of ['package.json', 'deploy/nova-plugin'])
      cpSync(join(root, path), join(work, path), { recursive: true });
    const cwd = join(work, 'deploy/nova-plugin');
    normalizeModes(cwd);
    const env = { ...process.env, SOURCE_DATE_EPOCH: ZIP_EPOCH_SECONDS, PYTHONWARNINGS: 'ignore' };
    // The wheel also records the modes of the files that setuptools generates.
    execFileSync('sh', ['-c', 'umask 022 && exec /usr/bin/python3 setup.py --quiet bdist_wheel'], { cwd, env });
    const [name = ''] = readdirSync(join(cwd, 'dist'));
    mkdirSync(directory, { recursive: true });
    cpSync(join(cwd, 'dist', name), join(directory, name));
    return join(directory, name);
  } finally {
    rmSync(work, { recursive: true });
  }
}
