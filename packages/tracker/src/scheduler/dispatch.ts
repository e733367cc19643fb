import { setMembership } from '../set-membership.ts';
import { refill } from './backlog.ts';
import { choose, firstSource, otherSource, takesWhole } from './choose.ts';
import { STREAMS, URGENT_STREAMS, canFeed, isFree } from './model.ts';
import type { Choice, Host, Need, Pool } from './model.ts';
import type { StreamTable } from './stream-table.ts';
import { urgentSource } from './urgent-sources.ts';

/** Limits the work spent on a host that has many urgent needs without a source. */
const MAX_URGENT_SEARCHES = 64;

function start(table: StreamTable, choice: Choice, nowMs: number): void {
  const from = choice.source === table.origin ? undefined : choice.source.peer;
  table.start(choice.need, from, takesWhole(choice), nowMs);
}

function countUrgentStreams({ receiving, urgentNeeds }: Host): number {
  return urgentNeeds.size === 0 ? 0 : [...receiving].filter(({ isUrgent }) => isUrgent).length;
}

/** Assigns sources to a host's unassigned urgent needs. Returns false if no source was found for one of them. */
export function dispatchUrgent(table: StreamTable, host: Host, isSettling: boolean, nowMs: number): boolean {
  let freeSlots = Math.min(URGENT_STREAMS - countUrgentStreams(host), STREAMS + URGENT_STREAMS - host.receiving.size);
  let searches = MAX_URGENT_SEARCHES;
  let isServed = true;
  for (const need of host.urgentNeeds) {
    const isNew = need.stream === undefined;
    if (searches === 0 || (isNew ? freeSlots <= 0 : !need.stream?.isBroken)) continue;
    const source = urgentSource(need, isSettling ? undefined : table.origin);
    searches -= 1;
    isServed &&= source !== undefined;
    if (source === undefined) continue;
    start(table, { need, source }, nowMs);
    if (isNew) freeSlots -= 1;
  }
  return isServed;
}

/** Fills the hosts' free stream slots. Only hosts whose state has changed are considered. */
export function dispatch(table: StreamTable, isSettling: boolean, nowMs: number): void {
  const { blocked, changed, opened, freedRoots, broken } = table;
  const origin = isSettling ? undefined : table.origin;

  function nextSource(need: Need): Host | undefined {
    if (need.urgentPosition !== undefined) return urgentSource(need, origin);
    const isUsable = (node: Host): boolean => !need.host.avoided.has(node.peer) && canFeed(node, need);
    return (
      otherSource(need) ?? (need.segment.all.sources.values().some(isUsable) ? undefined : firstSource(need, origin))
    );
  }

  /**
   * Assigns a new source to a broken stream so that its downstream readers can continue. If no source is available,
   * cancels the stream, and its downstream readers are reassigned too.
   */
  function reassign(need: Need): void {
    const source = nextSource(need);
    if (source === undefined) table.cancel(need);
    else start(table, { need, source }, nowMs);
  }

  /** Assigns the host's urgent needs and one other segment, then requeues the host. */
  function serve(host: Host): void {
    refill(table, host);
    const lacksUrgentSource = !dispatchUrgent(table, host, isSettling, nowMs);
    // A suspended host or a leaf relays little, so give it fewer streams to leave the other hosts' uplinks for hosts
    // that do relay.
    const maxStreams = host.isSuspended ? 1 : STREAMS - (host.leafUntilMs === 0 ? 0 : 1);
    const streams = host.receiving.size - Math.min(URGENT_STREAMS, countUrgentStreams(host));
    const hasSpace = host.queue.length > 0 && streams < maxStreams;
    const choice = hasSpace ? choose(host, origin) : undefined;
    setMembership(blocked, host, lacksUrgentSource || (hasSpace && choice === undefined));
    if (choice === undefined) return;
    start(table, choice, nowMs);
    changed.add(host);
  }

  /**
   * Assigns a pool's sources to the blocked hosts in its zone. The cluster-wide pool serves zones that have no source.
   */
  function servePool(pool: Pool): void {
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

  for (const { need } of broken) reassign(need);
  // A root's freed slot goes to the host that has waited longest.
  for (const root of freedRoots) for (const host of blocked.values().take(64)) if (isFree(root)) serve(host);
  freedRoots.clear();
  while (broken.size + changed.size + opened.size > 0) {
    for (const { need } of broken) reassign(need);
    for (const pool of opened) if (opened.delete(pool)) servePool(pool);
    for (const host of changed) if (changed.delete(host)) serve(host);
  }
}
