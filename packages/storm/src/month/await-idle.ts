import { showStatus } from '@quarry/daemon';
import type { DaemonStatus } from '@quarry/daemon';
import { systemClock as clock } from '@quarry/runtime';
import type { Abortable } from '@quarry/runtime';
import type { Machine } from './machines.ts';

const POLL_MS = 400;
/**
 * Number of consecutive polls without a change after which the daemons count as idle. `long` spans more than the
 * seeder's 2 s replica placement interval.
 */
const QUIET_POLLS = { short: 1, long: 6 };
/** Sized for the busiest period: the first day, when a seeder reads all pre-existing snapshots in sequence. */
const MAX_POLLS = 1000;

export interface IdleResult {
  /** False if the daemons were still busy after the last poll. */
  readonly isReached: boolean;
  /** The responses to the last poll, in the same order as the machines. */
  readonly statuses: readonly DaemonStatus[];
}

/**
 * Waits until the daemons are idle. It deliberately does not wait for snapshots to be ready, so that a replication that
 * never starts shows up as a missing replica at unshelve time. The limit is a number of polls rather than a duration:
 * each poll waits for every daemon to respond, so a slow machine gets more time.
 */
export async function awaitIdle(
  machines: readonly Machine[],
  length: keyof typeof QUIET_POLLS,
  { signal }: Abortable,
): Promise<IdleResult> {
  let quietPolls = 0;
  let before = '';
  for (let poll = 1; ; poll += 1) {
    const statuses = await Promise.all(machines.map(({ daemon }) => daemon.client.call(showStatus, {}, { signal })));
    const state = JSON.stringify(statuses.map(({ cache, members }) => [cache, members]));
    quietPolls = state === before && !statuses.some(isWorking) ? quietPolls + 1 : 0;
    before = state;
    const isReached = quietPolls >= QUIET_POLLS[length];
    if (isReached || poll === MAX_POLLS) return { isReached, statuses };
    await clock.sleep(POLL_MS, { signal });
  }
}

function isWorking({ activity, tracker }: DaemonStatus): boolean {
  return activity.downloads.length + activity.reads.length > 0 || tracker === null || tracker.isFallback;
}
