import { execFile } from 'node:child_process';
import { cp } from 'node:fs/promises';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { makeWheel } from '../../tools/package/wheel.ts';

const tests = join(import.meta.dirname, '../../deploy/nova-plugin/tests');

/** Installs the released package for Nova, and its tests, in `directory`. Returns the environment in which Nova loads it. */
export async function installNovaPlugin(directory: string): Promise<Readonly<Record<string, string>>> {
  const words = ['-m', 'pip', 'install', '--quiet', '--no-index', '--target', directory, makeWheel(directory)];
  await promisify(execFile)('/usr/bin/python3', words);
  await cp(tests, join(directory, 'tests'), { recursive: true });
  return { PYTHONPATH: directory, PYTHONDONTWRITEBYTECODE: '1', QUARRY_NOVA_CONF: '/dev/null' };
}
