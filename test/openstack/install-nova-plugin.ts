import { execFile } from 'node:child_process';
import { cp } from 'node:fs/promises';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { makeWheel } from '../../tools/package/wheel.ts';

const tests = join(import.meta.dirname, '../../deploy/nova-plugin/tests');

/**
 * Installs the release wheel of the Nova plugin, along with its tests, in `directory`. Returns the environment
 * variables that make Nova load the plugin.
 */
export async function installNovaPlugin(directory: string): Promise<Readonly<Record<string, string>>> {
  const args = ['-m', 'pip', 'install', '--quiet', '--no-index', '--target', directory, makeWheel(directory)];
  await promisify(execFile)('/usr/bin/python3', args);
  await cp(tests, join(directory, 'tests'), { recursive: true });
  return { PYTHONPATH: directory, PYTHONDONTWRITEBYTECODE: '1', QUARRY_NOVA_CONF: '/dev/null' };
}
