import type { Finding, HealthSummary } from '@quarry/summaries';
import { messageOf, unlessAborted, within } from '@quarry/runtime';
import type { Abortable, Clock } from '@quarry/runtime';
import { checkDisk, checkFileSystem } from './checks/disk.ts';
import { checkBudget, checkGlance, checkOrigin, describeGlance } from './checks/glance.ts';
import { checkMembers, checkReachability, checkVersions } from './checks/members.ts';
import { checkClock, checkPorts, checkResources } from './checks/resources.ts';
import { checkDeletions } from './checks/signing.ts';
import { checkExposure, checkKey } from './checks/trust.ts';
import { findingsOf, healthOf } from './host.ts';
import type { ExaminedHost } from './host.ts';

export { keyReader } from '../../cluster/open-network.ts';

type Check = (host: ExaminedHost, options: Abortable) => Promise<readonly Finding[]>;

export type BoundCheck = (options: Abortable) => Promise<readonly Finding[]>;

/** Fast checks, which the daemon also runs in the background (see `check-schedule.ts`). */
const quickChecks: Readonly<Record<string, Check>> = {
  key: checkKey,
  exposure: checkExposure,
  disk: checkDisk,
  'file-system': checkFileSystem,
  resources: checkResources,
  ports: checkPorts,
  members: checkMembers,
  versions: checkVersions,
  budget: checkBudget,
  origin: checkOrigin,
  deletions: checkDeletions,
};

/** Checks that connect to other hosts. Only `quarry doctor` runs them. */
const thoroughChecks: Readonly<Record<string, Check>> = {
  reachability: checkReachability,
};

export interface ExamineOptions {
  readonly signal?: AbortSignal | undefined;
  readonly isThorough: boolean;
  /** Set for the repeated checks, which must not fill Glance's log with refused writes. */
  readonly isPolled?: boolean;
}

const WITHIN_MS = 10_000;

/** Returns the checks for a host, by name. */
export function checksOf(
  host: ExaminedHost,
  { isThorough, isPolled = false }: ExamineOptions,
): ReadonlyMap<string, BoundCheck> {
  const all: Readonly<Record<string, Check>> = { ...quickChecks, ...(isThorough && thoroughChecks) };
  const glance: BoundCheck = async ({ signal }) => {
    const probe = await describeGlance(host, { signal, probesWrites: !isPolled });
    return [...checkClock(probe), ...checkGlance(probe)];
  };
  return new Map([
    ...Object.entries(all).map(([name, check]): [string, BoundCheck] => [name, (options) => check(host, options)]),
    ...(host.daemon?.checks ?? []),
    ['glance', glance],
  ]);
}

/** A check that throws or times out is itself reported as a finding. Rejects only with the signal's reason. */
export async function runCheck(
  clock: Clock,
  name: string,
  check: BoundCheck,
  { signal }: Pick<ExamineOptions, 'signal'>,
): Promise<readonly Finding[]> {
  try {
    return await within(clock, WITHIN_MS, signal, (options) => unlessAborted(check(options), options));
  } catch (error) {
    signal?.throwIfAborted();
    return [
      findingsOf(name).error(
        `the ${name} check failed: ${messageOf(error)}`,
        'Run "quarry doctor" again. If the check still fails, report a bug and include this message.',
      ),
    ];
  }
}

/** Runs all checks concurrently. Rejects only with the signal's reason. */
export async function examine(host: ExaminedHost, options: ExamineOptions): Promise<HealthSummary> {
  options.signal?.throwIfAborted();
  const checks = [...checksOf(host, options)];
  const found = await Promise.all(checks.map(([name, check]) => runCheck(host.clock, name, check, options)));
  return healthOf(found.flat());
}
