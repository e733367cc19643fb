/** Decides when the packs in a host's backlog become active needs that the scheduler considers. */
import type { Host } from './model.ts';
import { MAX_ACTIVE_NEEDS } from './stream-table.ts';
import type { StreamTable } from './stream-table.ts';

/** Packs are activated until the host has this many needs. Unavailable needs count only toward `MAX_ACTIVE_NEEDS`. */
const ACTIVE_NEEDS = 192;

/**
 * Sources are graded from nodes (2) to seeders (1) to the origin (0), because seeders and the origin are rate limited
 * or can be paused.
 */
const BEST_GRADE = 2;
const gradeOf = (nodes: number, seeders: number): number => (nodes > 0 ? BEST_GRADE : Math.min(seeders, 1));

/** Counts the host's queued needs that can be satisfied, and finds the grade of the best source among them. */
function surveyQueue({ queue }: Host): { readonly count: number; readonly grade: number } {
  let count = 0;
  let grade = 0;
  for (const { isUnavailable, segment } of queue) {
    if (isUnavailable) continue;
    count += 1;
    grade = Math.max(grade, gradeOf(segment.all.sources.size, segment.seeders.size));
  }
  return { count, grade };
}

/**
 * Activates packs from the backlog until the host has enough work. A later pack is also activated if it has a better
 * source than all queued needs, so that a download waiting for a paused seeder or the origin does not block other
 * downloads.
 */
export function refill(table: StreamTable, host: Host): void {
  let queue: { readonly count: number; readonly grade: number } | undefined;
  for (const { pack } of host.backlog.values()) {
    queue ??= surveyQueue(host);
    const isBusy = queue.count >= ACTIVE_NEEDS;
    if (host.needs.size >= MAX_ACTIVE_NEEDS || (isBusy && queue.grade === BEST_GRADE)) return;
    const { nodes = 0, seeders = 0 } = table.packCounts.get(pack) ?? {};
    const own = host.holdings.has(pack) ? 1 : 0;
    const grade = host.isRoot ? gradeOf(nodes, seeders - own) : gradeOf(nodes - own, seeders);
    if (isBusy && grade <= queue.grade) continue;
    table.activate(host, pack);
    queue = undefined;
  }
}
