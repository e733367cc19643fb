// Integration tests use the bundle, as hosts do. It is made once, and a daemon starts from it with a third of the CPU
// time.
import { execFile } from 'node:child_process';
import { mkdir, mkdtemp, rm } from 'node:fs/promises';
import { join, resolve } from 'node:path';
import { promisify } from 'node:util';

const root = resolve(import.meta.dirname, '../..');

/** Runs before the tests of each project; the first call makes the bundle. The result runs after the last test. */
export default async function makeDaemonBundle(): Promise<(() => Promise<void>) | undefined> {
  if (process.env.QUARRY_TEST_DAEMON !== undefined) return undefined;
  // below node_modules, so that the native add-ons are found as they are from dist/
  const cache = join(root, 'node_modules/.cache');
  await mkdir(cache, { recursive: true });
  const directory = await mkdtemp(join(cache, 'quarry-test-'));
  await promisify(execFile)(process.execPath, ['--conditions=source', join(root, 'tools/bundle.ts'), directory]);
  process.env.QUARRY_TEST_DAEMON = join(directory, 'quarry.mjs');
  return () => rm(directory, { recursive: true, force: true });
}
