import type { Finding, HealthSummary } from '@quarry/summaries';
import { messageOf, unlessAborted } from '@quarry/runtime';
import type { Abortable } from '@quarry/runtime';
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

/** Fast checks, which the console runs repeatedly. At most, they write a few small files. */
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
  /** Set for `quarry status` and the console, which must not fill Glance's log with refused writes. */
  readonly isPolled?: boolean;
}

const WITHIN_MS = 10_000;

/**
 * Runs all checks concurrently. A check that throws or times out is itself reported as a finding. Rejects only with the
 * signal's reason.
 */
export async function examine(
  host: ExaminedHost,
  { signal, isThorough, isPolled = false }: ExamineOptions,
): Promise<HealthSummary> {
  signal?.throwIfAborted();
  const timeout = new AbortController();
  const cancelTimeout = host.clock.after(WITHIN_MS, () =>
    timeout.abort(new Error(`timed out after ${WITHIN_MS / 1000} s`)),
  );
  const ending = AbortSignal.any(signal ? [signal, timeout.signal] : [timeout.signal]);
  const run = async (name: string, check: () => Promise<readonly Finding[]>): Promise<readonly Finding[]> => {
    try {
      return await unlessAborted(check(), { signal: ending });
    } catch (error) {
      signal?.throwIfAborted();
      return [
        findingsOf(name).error(
          `this check failed: ${messageOf(error)}`,
          'Run "quarry doctor" again. If the check still fails, report a bug and include this message.',
        ),
      ];
    }
  };
  try {
    // The clock and Glance checks share a single probe of Glance.
    const glance = describeGlance(host, { signal: ending, probesWrites: !isPolled });
    const all: Readonly<Record<string, Check>> = { ...quickChecks, ...(isThorough && thoroughChecks) };
    const found = await Promise.all([
      run('clock', async () => checkClock(await glance)),
      ...Object.entries(all).map(([name, check]) => run(name, () => check(host, { signal: ending }))),
      ...[...(host.daemon?.checks ?? [])].map(([name, check]) => run(name, () => check({ signal: ending }))),
      run('glance', async () => checkGlance(await glance)),
    ]);
    return healthOf(found.flat());
  } finally {
    cancelTimeout();
    timeout.abort(new Error('done'));
  }
}
