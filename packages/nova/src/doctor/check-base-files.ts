import { constants } from 'node:fs';
import { access, realpath } from 'node:fs/promises';
import { join, resolve } from 'node:path';
import { errorCode, messageOf } from '@quarry/runtime';
import type { AbortOptions } from '@quarry/runtime';
import { readMounts } from '@quarry/runtime/linux';
import { ownDirectoryIn } from '../writer/instance-files.ts';
import type { HostProblem, DiskWriter } from '../writer/disk-writer.ts';
import type { Finding } from './finding.ts';

type Problem = HostProblem & Pick<Finding, 'cause'>;

interface Host {
  readonly isLazy: boolean;
  /**
   * Whether unshelves use prepared disks. If so, the snapshot's base file is lazy whenever the host supports lazy
   * files.
   */
  readonly preparesDisks: boolean;
  readonly baseDirectory: string;
}

/** Checks for `quarry doctor` whether this host supports whole base files, and lazy base files if they are enabled. */
export async function checkBaseFiles(
  writer: Pick<DiskWriter, 'status'>,
  { isLazy, preparesDisks, baseDirectory }: Host,
  options: AbortOptions,
): Promise<readonly Finding[]> {
  const problems: Problem[] = [];
  const add = (cause: string, message: string, advice: string): void => void problems.push({ cause, message, advice });
  const status = await writer.status(options).catch((error: unknown) => {
    options.signal?.throwIfAborted();
    add(
      'writer',
      messageOf(error),
      'Run "systemctl enable --now quarry-writer.socket". For the log, run "journalctl -u quarry-writer".',
    );
  });
  // `watchRejections` reports this problem, which makes the others irrelevant.
  if (status?.problems.some(({ isRejection }) => isRejection)) return [];
  problems.push(...(status?.problems ?? []));
  if (status && resolve(status.baseDirectory) !== baseDirectory)
    add(
      'instances-path',
      `Nova keeps base files in ${status.baseDirectory}, not in ${baseDirectory}`,
      'Set nova.instancesPath to Nova\'s instances_path. Nova\'s subdirectory_name must be "_base".',
    );
  const directory = ownDirectoryIn(baseDirectory);
  await checkUsable(directory).catch((error: unknown) =>
    add(
      'base-files',
      `this daemon cannot use ${directory} (${errorCode(error)})`,
      'Run "systemctl restart quarry-node", which creates the directory. Also check the permissions of its parent directories.',
    ),
  );
  const lazyProblems = status?.lazyProblems ?? [];
  const wantsLazy = isLazy && !problems.some(({ isPermanent }) => isPermanent);
  const ofUnshelves = preparesDisks ? lazyProblems.filter(({ isOnlyForGuests }) => !isOnlyForGuests) : [];
  // An unshelve can use a lazy file even on a host where guests cannot. Report the problems that affect unshelves
  // separately, so that a permanent guest-only problem does not hide a fixable one.
  const groups = [ofUnshelves, lazyProblems.filter((problem) => !ofUnshelves.includes(problem))];
  const findings = [
    ...findingsOf('Nova downloads and converts each image', problems).map((finding) => ({
      ...finding,
      slowsUnshelves: preparesDisks,
    })),
    ...(wantsLazy ? groups.flatMap((group) => findingsOf('this host does not support lazy base files', group)) : []),
  ];
  const [obstacle] = ofUnshelves;
  const limit = obstacle ? `, but unshelves cannot use a lazy one and take longer: ${obstacle.message}` : '';
  const message = `this host supports ${isLazy ? 'lazy' : 'whole'} base files${limit}`;
  return findings.length > 0 ? findings : [{ check: 'base files', level: 'ok', message, advice: '' }];
}

/** If one of the problems is permanent, reports only that one, because fixing the others would not help. */
function findingsOf(effect: string, problems: readonly Problem[]): readonly Finding[] {
  const permanent = problems.find(({ isPermanent }) => isPermanent);
  return (permanent ? [permanent] : problems).map(({ cause, message, advice }) => ({
    check: 'base files',
    ...(cause && { cause }),
    level: permanent ? 'ok' : 'warning',
    message: `${effect}: ${message}`,
    advice,
  }));
}

/**
 * Rejects unless the daemon can list the directory and its systemd unit has not mounted it read-only. The daemon does
 * not need to create files there, because the disk writer does that.
 */
async function checkUsable(directory: string): Promise<void> {
  await access(directory, constants.R_OK | constants.X_OK);
  const real = `${await realpath(directory)}/`;
  const above = (await readMounts()).filter(({ path }) => real.startsWith(join(path, '/')));
  const nearest = above.toSorted((a, b) => a.path.length - b.path.length).at(-1);
  if (nearest?.isReadOnly) throw Object.assign(new Error('the directory is on a read-only mount'), { code: 'EROFS' });
}
