import { open, readdir } from 'node:fs/promises';
import { join } from 'node:path';
import { errorCode, messageOf } from '@quarry/runtime';
import type { AbortOptions } from '@quarry/runtime';
import type { NovaApi } from '../nova-api.ts';
import type { DiskWriter } from '../writer/disk-writer.ts';
import { slowByNovaError } from '../slow/causes.ts';
import type { Finding } from './finding.ts';

/** Checks for `quarry doctor` what prepared disks require in addition to base files. */
export async function checkDisks(
  { writer, nova }: { readonly writer: Pick<DiskWriter, 'status' | 'checkApi'>; readonly nova: Pick<NovaApi, 'check'> },
  options: AbortOptions,
): Promise<readonly Finding[]> {
  const findings: Finding[] = [];
  const warn = (reason: string, advice: string): void => {
    options.signal?.throwIfAborted();
    const message = `unshelved instances need a full download: ${reason}`;
    findings.push({ check: 'unshelve', level: 'warning', message, advice });
  };
  const status = await writer.status(options).catch(() => undefined); // `checkBaseFiles` reports the error
  if (status?.problems.some(({ isPermanent }) => isPermanent)) return [];
  if (status?.problems.length !== 0)
    warn('the writer cannot write base files', 'This ends with the other warning about the writer or its files.');
  await nova.check(options).catch((error: unknown) => {
    const { reason, fix } = slowByNovaError(error);
    warn(reason, fix);
  });
  const unreadable = status && (await findUnreadable(status.baseDirectory));
  if (unreadable !== undefined)
    warn(
      `this daemon cannot read ${unreadable}`,
      'Its user needs access to the base images of Nova. Check the mode of this file and of the directories above it. If _base is new, restart the daemon.',
    );
  if (findings.length > 0) return findings;
  try {
    await writer.checkApi(options);
  } catch (error) {
    options.signal?.throwIfAborted();
    return [writerApiFinding(error)];
  }
  const message = 'disks of unshelved instances can be prepared on this host';
  return [{ check: 'unshelve', level: 'ok', message, advice: '' }];
}

function writerApiFinding(error: unknown): Finding {
  return {
    check: 'unshelve',
    level: 'warning',
    message: `the writer cannot ask the Nova API, so unshelves are slow, and fail if an earlier one has left a disk here: ${messageOf(error)}`,
    advice:
      'Set nova.url and origin.caFile in /etc/quarry, and let the writer read these files. It does not get the flags of the daemon.',
  };
}

/**
 * Describes the first path that this process cannot read: the directory itself or a file in it. A missing directory is
 * not a problem, because Nova creates it for the first instance.
 */
async function findUnreadable(directory: string): Promise<string | undefined> {
  let path = directory;
  try {
    // Skip symlinks. They point to lazy files, and opening a lazy file could block on this daemon.
    for (const entry of await readdir(directory, { withFileTypes: true })) {
      if (!entry.isFile()) continue;
      path = join(directory, entry.name);
      await using _file = await open(path); // access(2) ignores Landlock rules
    }
    return undefined;
  } catch (error) {
    return errorCode(error) === 'ENOENT' ? undefined : `${path} (${errorCode(error)})`;
  }
}
