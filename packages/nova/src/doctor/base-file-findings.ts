/**
 * Turns the results of `verify-base-files.ts` into findings. Runs in the CLI process, because the daemon is not allowed
 * to read instance disks.
 */
import { dirname } from 'node:path';
import { counted, messageOf } from '@quarry/runtime';
import { findInstancesOn } from '../writer/instance-files.ts';
import type { Finding } from './finding.ts';

export interface BaseFileVerdict {
  readonly path: string;
  /** The image that the file is named after, or undefined if this host does not know it. */
  readonly image: string | undefined;
  readonly result: 'right' | 'wrong' | 'unchecked';
  /** Why the file could not be checked. Set only if `result` is `unchecked`. */
  readonly reason?: string;
}

const check = 'base file contents';
const CORRUPT_ADVICE =
  'Stop the instances that use this file and delete it, so that Nova downloads the image again. These instances have read corrupt data, so rebuild or delete them.';
const UNCHECKED_ADVICE =
  'If the host was compromised, treat the file as corrupt (docs/recovery.md). Do not delete a file that an instance uses unless Glance still has its image.';

/**
 * Returns an error for each corrupt file, a warning for each unchecked file, and a count of the verified files. Never
 * rejects.
 */
export async function baseFileFindings(verdicts: readonly BaseFileVerdict[]): Promise<Finding[]> {
  const findings: Finding[] = [];
  for (const { path, image, result, reason } of verdicts) {
    if (result === 'right') continue;
    const users = await describeUsers(path).catch(
      (error: unknown) => `Cannot list the instances that use it: ${messageOf(error)}`,
    );
    if (result === 'wrong') {
      const message = `${path} differs from the signed image ${image}. ${users}`;
      findings.push({ check, level: 'error', message, advice: CORRUPT_ADVICE });
    } else {
      const message = `could not check ${path}${image ? ` (image ${image})` : ''}: ${reason}. ${users}`;
      findings.push({ check, level: 'warning', message, advice: UNCHECKED_ADVICE });
    }
  }
  const message = `verified ${verdicts.length - findings.length} of ${counted(verdicts.length, 'file')} against the signed image`;
  return [...findings, { check, level: 'ok', message, advice: '' }];
}

async function describeUsers(base: string): Promise<string> {
  const nova = { instancesPath: dirname(dirname(base)) };
  const certain = await findInstancesOn(nova, base, { countsUnreadable: false });
  const possible = await findInstancesOn(nova, base, { countsUnreadable: true });
  if (possible.length === 0) return 'No instance uses it as a backing file';
  if (possible.length === certain.length) return `Instances that use it: ${certain.join(', ')}`;
  return `Instances that may use it (only root can read all disks): ${possible.join(', ')}`;
}
