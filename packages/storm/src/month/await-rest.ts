import { showStatus } from '@quarry/daemon';
import type { DaemonStatus } from '@quarry/daemon';
import { systemClock as clock } from '@quarry/runtime';
import type { Abortable } from '@quarry/runtime';
import type { Machine } from './month-cluster.ts';

const POLL_MS = 400;
/** Number of polls without a change. `long` outlasts a round of the seeder that places copies, which takes 2 s. */
const QUIET_POLLS = { short: 1, long: 6 };
/** The longest work is that of the first day, when a seeder reads all old snapshots one after another. */
const MAX_POLLS = 1000;

export interface Rest {
  /** False if the daemons were still at work after the last poll. */
  readonly isReached: boolean;
  /** The answers to the last poll, in the order of the machines. */
  readonly statuses: readonly DaemonStatus[];
}

/**
 * Waits until the daemons have stopped working, whatever they have achieved. It never looks at which snapshots are
 * ready, so a copy that does not begin is missing in the morning. It counts polls and not seconds, because all daemons
 * must answer each poll: a slow machine then gets more time.
 */
export async function awaitRest(
  machines: readonly Machine[],
  length: keyof typeof QUIET_POLLS,
  { signal }: Abortable,
): Promise<Rest> {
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
