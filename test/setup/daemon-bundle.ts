// Integration tests run the bundle, as compute hosts do. It is built once per run, and reduces a daemon's startup CPU
// time to a third.
import { execFile } from 'node:child_process';
import { mkdir, mkdtemp, rm } from 'node:fs/promises';
import { join, resolve } from 'node:path';
import { promisify } from 'node:util';

const root = resolve(import.meta.dirname, '../..');

/** Global setup for each vitest project. The first call builds the bundle and returns a teardown that deletes it. */
export default async function makeDaemonBundle(): Promise<(() => Promise<void>) | undefined> {
  if (process.env.QUARRY_TEST_DAEMON !== undefined) return undefined;
  // Build under node_modules, so that the bundle resolves native add-ons just as it does from dist/.
  const cache = join(root, 'node_modules/.cache');
  await mkdir(cache, { recursive: true });
  const directory = await mkdtemp(join(cache, 'quarry-test-'));
  await promisify(execFile)(process.execPath, ['--conditions=source', join(root, 'tools/bundle.ts'), directory]);
  process.env.QUARRY_TEST_DAEMON = join(directory, 'quarry.mjs');
  return () => rm(directory, { recursive: true, force: true });
}
