import { choose, firstSource, otherSource, takesWhole } from './choose.ts';
import { STREAMS, canFeed } from './model.ts';
import type { Choice, Host, Need, Pool } from './model.ts';
import type { StreamTable } from './stream-table.ts';

/** Fills the free slots of hosts. It looks only at hosts for which something has changed. */
export function dispatch(table: StreamTable, isSettling: boolean, nowMs: number): void {
  const { blocked, changed, opened, freedRoots, broken } = table;
  const origin = isSettling ? undefined : table.origin;

  function assign(choice: Choice): void {
    const from = choice.source === origin ? undefined : choice.source.peer;
    table.start(choice.need, from, takesWhole(choice), nowMs);
  }

  /** Gives a broken stream a new source, so that its readers go on. If there is none, they need new sources too. */
  function repair(need: Need): void {
    const isUsable = (node: Host): boolean => !need.host.avoided.has(node.account) && canFeed(node, need);
    const source =
      otherSource(need) ?? (need.segment.all.sources.values().some(isUsable) ? undefined : firstSource(need, origin));
    if (source === undefined) table.cancel(need);
    else assign({ need, source });
  }

  /** Assigns one segment. The host then waits for its next turn. */
  function serve(host: Host): void {
    table.refill(host);
    // A host that passes little on takes less, so that the links of the others are enough for them.
    const maxStreams = host.isSetAside ? 1 : STREAMS - (host.leafUntilMs === 0 ? 0 : 1);
    const hasRoom = host.queue.length > 0 && host.receiving.size < maxStreams;
    const choice = hasRoom ? choose(host, origin) : undefined;
    blocked[hasRoom && choice === undefined ? 'add' : 'delete'](host);
    if (choice === undefined) return;
    assign(choice);
    changed.add(host);
  }

  /** Offers a pool to the blocked hosts of its zone. The pool of all zones is for zones that have no source. */
  function offer(pool: Pool): void {
    const { segment, open } = pool;
    for (const zonePool of pool === segment.all ? segment.zones.values() : [pool]) {
      if (zonePool !== pool && zonePool.sources.size > 0) continue;
      for (const each of zonePool.waiting.size <= blocked.size ? zonePool.waiting : blocked) {
        if (open.size === 0 || (zonePool !== pool && zonePool.sources.size > 0)) break;
        const need = 'segment' in each ? each : each.needs.get(segment);
        if (need?.zonePool === zonePool && need.stream === undefined && blocked.has(need.host)) serve(need.host);
      }
    }
  }

  for (const { need } of broken) repair(need);
  // The host that has waited longest gets a free slot of a root.
  for (const root of freedRoots)
    for (const host of blocked.values().take(64)) if (root.sending.size < root.slots) serve(host);
  freedRoots.clear();
  while (broken.size + changed.size + opened.size > 0) {
    for (const { need } of broken) repair(need);
    for (const pool of opened) if (opened.delete(pool)) offer(pool);
    for (const host of changed) if (changed.delete(host)) serve(host);
  }
}
