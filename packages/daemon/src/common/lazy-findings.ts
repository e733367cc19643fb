import type { LazyFileSummary } from '@quarry/files';
import type { LazyReaders } from '@quarry/files/protocol';
import type { Finding } from '@quarry/summaries';

/** Returns the problems with a host's lazy files, for `quarry status` and `quarry doctor`. */
export function lazyFindings(files: readonly LazyFileSummary[], { failed, unserved }: LazyReaders): Finding[] {
  const findings: Finding[] = [];
  const add = (level: Finding['level'], message: string, advice: string): void =>
    void findings.push({ check: 'lazy files', level, message, advice });
  if (failed.length > 0)
    add(
      'error',
      `I/O errors on a lazy file have affected ${failed.join(', ')}`,
      'Run "journalctl -u quarry-fuse" to find the cause. Fix it, then hard-reboot each of these instances.',
    );
  if (unserved.length > 0)
    add(
      'error',
      `no process is serving the lazy files of ${unserved.join(', ')}`,
      'Run "systemctl start quarry-fuse". Until then, reads block or fail.',
    );
  for (const { name, instances, problem, isForged } of files) {
    const users = instances.length > 0 ? ` (instances: ${instances.join(', ')})` : '';
    if (isForged)
      add(
        'error',
        `the lazy file of ${name}${users} does not match the signed image`,
        'Rebuild or delete these instances.',
      );
    else if (problem !== null)
      add(
        'warning',
        `the lazy file of ${name}${users} is not being filled: ${problem}`,
        'Check that a seeder is running.',
      );
  }
  return findings;
}
