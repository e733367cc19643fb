import { open, readdir } from 'node:fs/promises';
import { join } from 'node:path';
import { errorCode, messageOf } from '@quarry/runtime';
import type { AbortOptions } from '@quarry/runtime';
import type { NovaApi } from '../nova-api.ts';
import type { DiskWriter } from '../writer/disk-writer.ts';
import { slowByNovaError } from '../slow/causes.ts';
import type { Finding } from './finding.ts';

/** Runs the `quarry doctor` checks that prepared disks need in addition to those for base files. */
export async function checkDisks(
  { writer, nova }: { readonly writer: Pick<DiskWriter, 'status' | 'checkApi'>; readonly nova: Pick<NovaApi, 'check'> },
  options: AbortOptions,
): Promise<readonly Finding[]> {
  const findings: Finding[] = [];
  const warn = (reason: string, advice: string, more: Partial<Finding>): void => {
    options.signal?.throwIfAborted();
    const message = `unshelved instances need a full download: ${reason}`;
    findings.push({ check: 'unshelve', level: 'warning', message, advice, slowsUnshelves: true, ...more });
  };
  const status = await writer.status(options).catch(() => undefined); // `checkBaseFiles` reports the error
  if (status?.problems.some(({ isPermanent, isRejection }) => isPermanent || isRejection)) return [];
  if (status?.problems.length !== 0)
    warn(
      'the disk writer cannot write base files',
      'To resolve this, fix the other warning about the disk writer or its files.',
      { isLocal: true },
    );
  await nova.check(options).catch((error: unknown) => {
    const { cause, reason, fix } = slowByNovaError(error);
    warn(reason, fix, { cause });
  });
  const unreadable = status && (await findUnreadable(status.baseDirectory));
  if (unreadable !== undefined)
    warn(
      `this daemon cannot read ${unreadable}`,
      "The daemon's user needs read access to Nova's base files. Check the permissions of this file and its parent directories. If _base was created recently, restart the daemon.",
      { cause: 'instances-path' },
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
    message: `the disk writer cannot query the Nova API, so unshelves are slow, and they fail if an earlier unshelve left a disk on this host: ${messageOf(error)}`,
    advice:
      "Set nova.url and origin.caFile in /etc/quarry, and let the disk writer read these files. The daemon's command-line flags do not apply to it.",
    slowsUnshelves: true,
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
