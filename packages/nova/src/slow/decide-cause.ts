/**
 * Determines the root cause of a slow unshelve from the facts that were gathered, without any I/O. A plan stops at the
 * first problem, which is often only a symptom: with the wrong instances directory, for example, Nova appears not to be
 * creating a disk. The host and the Nova API are therefore checked first, and the plan's own error last.
 */
import { resolve } from 'node:path';
import type { SlowUnshelve } from '@quarry/download/history';
import type { GlanceImage } from '@quarry/gateway';
import { messageOf } from '@quarry/runtime';
import type { NovaInstance } from '../nova-api.ts';
import type { BaseInspection, DiskInspection, WriterStatus } from '../writer/disk-writer.ts';
import { isOnOtherHost, isUnshelving } from '../unshelve-obstacle.ts';
import { slowBecause, slowByError, slowByNovaError } from './causes.ts';

/** The facts gathered during a plan. */
export interface PlanTrace {
  disks?: DiskInspection | undefined;
  inspection?: BaseInspection;
  /** Nova's response about the instance that the snapshot refers to. */
  shown?: Promise<NovaInstance | undefined>;
  writerError?: unknown;
  /** The first reason why the disk was declined. */
  error?: unknown;
  /** Whether an earlier request for the same image is assumed to be Nova's. */
  isSecondClient?: boolean;
  /** Whether the plan includes a disk. */
  hasDisk?: boolean;
}

export interface CauseFacts extends Readonly<Omit<PlanTrace, 'shown'>> {
  readonly image: Pick<GlanceImage, 'ref'>;
  /** The path of `_base` according to the daemon's settings. */
  readonly baseDirectory: string;
  /** Undefined if the Nova API did not return the instance. */
  readonly instance?: NovaInstance | undefined;
  readonly novaError?: unknown;
  readonly status?: WriterStatus | undefined;
  /**
   * Whether Nova started creating the disk on this host during its current action. An earlier action that failed leaves
   * the same files behind.
   */
  readonly isDiskNew: boolean;
}

/** Returns undefined if the download is not part of an unshelve on this host. */
export function decideCause(facts: CauseFacts): SlowUnshelve | undefined {
  const { image, instance } = facts;
  if (instance && !(isUnshelving(instance) && instance.image === image.ref)) return undefined;
  return findHostCause(facts) ?? (instance ? findInstanceCause(facts, instance) : findApiCause(facts));
}

/** Host-level causes raise no warning of their own, because `quarry doctor` detects them without an unshelve. */
function findHostCause({ writerError, status, baseDirectory }: CauseFacts): SlowUnshelve | undefined {
  if (writerError !== undefined) return slowBecause('writer', `the disk writer failed: ${messageOf(writerError)}`);
  if (!status) return undefined;
  if (resolve(status.baseDirectory) !== baseDirectory)
    return slowBecause(
      'instances-path',
      `the disk writer stores base files in ${status.baseDirectory}, but nova.instancesPath points to ${baseDirectory}`,
    );
  const problem = status.problems.find(({ isPermanent }) => isPermanent) ?? status.problems[0];
  if (!problem) return undefined;
  return {
    ...slowBecause(problem.isRejection ? 'nova-rejects' : 'nova-settings', problem.message),
    fix: problem.advice,
  };
}

function findApiCause({ novaError, disks }: CauseFacts): SlowUnshelve {
  const reason = 'Nova did not return the instance that the snapshot refers to';
  const slow = novaError === undefined ? undefined : slowByNovaError(novaError);
  // Do not warn, because a user can make a snapshot refer to any instance, even one that is not visible to that user.
  if (!disks?.isSpawning) return slow ? { ...slow, warns: undefined } : slowBecause('snapshot', reason);
  return (
    slow ?? slowBecause('nova-access', `${reason}, although the instance has a directory on this host`, 'if-repeated')
  );
}

function findInstanceCause(facts: CauseFacts, instance: NovaInstance): SlowUnshelve | undefined {
  const { disks, inspection, baseDirectory, isDiskNew, error } = facts;
  if (!disks || !inspection) return slowByError(error);
  const isLocked = inspection.stage === 'locked';
  if (isOnOtherHost(instance, inspection.host)) {
    if (!disks.isSpawning) return undefined;
    const reason = `Nova is unshelving the instance on a host whose name is not "${inspection.host}"`;
    return slowBecause('host-name', reason, isDiskNew ? 'at-once' : undefined);
  }
  if (!disks.isSpawning && isLocked) return slowByError(disks.obstacle);
  if (!disks.isSpawning) {
    const reason = `Nova is unshelving the instance on this host, but not in ${resolve(baseDirectory, '..')}`;
    return slowBecause('instances-path', reason, 'at-once');
  }
  if (isLocked) return slowByError(error);
  return {
    ...slowBecause('writer', 'the disk writer cannot see the lock that Nova holds during a download', 'at-once'),
    fix: "Run the disk writer in the host's PID namespace, and remove disable_process_locking from nova.conf.",
  };
}
