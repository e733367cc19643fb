/** Decides when the packs in a host's backlog become needs that the scheduler looks at. */
import type { Host } from './model.ts';
import { MAX_ACTIVE_NEEDS } from './stream-table.ts';
import type { StreamTable } from './stream-table.ts';

/** Packs leave the backlog until the host has this many needs. Unavailable ones count only for the maximum. */
const ACTIVE_NEEDS = 192;

/** Nodes are the best source, then seeders, then the origin: the later ones wait for the limit or can be paused. */
const BEST_GRADE = 2;
const gradeOf = (nodes: number, seeders: number): number => (nodes > 0 ? BEST_GRADE : Math.min(seeders, 1));

/** The number of waiting needs that can be met, and the grade of the best source that one of them has. */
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
 * Takes packs from the backlog until the host has enough to do. It also takes a later pack that has a better source
 * than all waiting needs, so a download that waits for a paused seeder or for the origin does not block another one.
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
