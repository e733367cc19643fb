// Preloaded into a daemon. On SIGUSR2, tries to access the paths in QUARRY_TEST_PATHS and prints the level of access to
// each.
import { lstat, readFile } from 'node:fs/promises';

async function tryPath(path: string): Promise<string> {
  const [content, metadata] = await Promise.allSettled([readFile(path), lstat(path)]);
  if (content.status === 'fulfilled') return 'reads';
  return metadata.status === 'fulfilled' ? 'sees' : 'nothing';
}

process.on('SIGUSR2', () => {
  const paths = (process.env.QUARRY_TEST_PATHS ?? '').split(':');
  void Promise.all(paths.map(tryPath)).then((results) => process.stdout.write(`intruder: ${results.join(' ')}\n`));
});
