import { MAX_SEGMENTS_PER_PACK } from '@quarry/content';
import type { PackId, PeerId } from '@quarry/content';
import type { Scheduler } from './scheduler-port.ts';
import { REPORT_MS } from '../segments/segment-messages.ts';
import type { Assignment, SegmentId } from '../segments/segment-messages.ts';
import { isUnavailable } from './choose.ts';
import { dispatch, dispatchUrgent } from './dispatch.ts';
import { Host, PARTIAL, SEEN, WHOLE, holds, isUrgentPart } from './model.ts';
import type { Need, Stream } from './model.ts';
import { Monitor } from './monitor.ts';
import { StreamTable } from './stream-table.ts';
import { Reputation } from './reputation.ts';
import { applyUpdate } from './updates.ts';

const SPREADING_MS = 1000;
/** The interval at which idle segments are discarded. */
const FORGET_MS = 60_000;
const allSegments = Array.from({ length: MAX_SEGMENTS_PER_PACK }, (_, segment) => segment);
const idOf = ({ segment }: Need): SegmentId => ({ pack: segment.pack.id, segment: segment.index });
type Notice = { cancelled: SegmentId[]; assigned: Assignment[]; unavailable: SegmentId[]; isSpreading: boolean };

function noticeOf(notices: Map<PeerId, Notice>, { peer }: Host): Notice {
  const notice = notices.get(peer) ?? { cancelled: [], assigned: [], unavailable: [], isSpreading: false };
  notices.set(peer, notice);
  return notice;
}

/** Tests can pass in their own table in order to inspect it. */
export function createScheduler(table: StreamTable = new StreamTable()): Scheduler {
  const { hosts } = table;
  const reputation = new Reputation(table);
  const monitor = new Monitor(table, reputation);
  const counts = { originStreams: 0, repeatedOriginStreams: 0 };
  let checkedAtMs = -Infinity;
  let spreadAtMs = -Infinity;
  let wasSettling = false;

  let forgotAtMs = -Infinity;

  function leave(peer: PeerId): void {
    const host = hosts.get(peer);
    if (host !== undefined) table.remove(host);
  }

  /** Builds the notices for the streams that were started or canceled since the last call. */
  function announce(): Map<PeerId, Notice> {
    const notices = new Map<PeerId, Notice>();
    for (const need of table.unannounced) {
      const { host, stream, segment } = need;
      if (stream !== undefined) noticeOf(notices, host).assigned.push(assignmentOf(stream));
      else if (host.needs.has(segment)) noticeOf(notices, host).cancelled.push(idOf(need));
      if (stream?.source?.isRoot !== true || isUrgentPart(stream)) continue;
      counts.originStreams += 1;
      if (segment.rootStreams++ > 0) counts.repeatedOriginStreams += 1;
    }
    table.unannounced.clear();
    return notices;
  }

  function decide(nowMs: number, { isSettling }: { readonly isSettling: boolean }): Map<PeerId, Notice> {
    // The caller's timer may fire slightly early.
    const isDue = nowMs - checkedAtMs >= 0.9 * REPORT_MS;
    if (nowMs - forgotAtMs >= FORGET_MS) {
      forgotAtMs = nowMs;
      table.forgetIdle(0);
    }
    if (isDue) reputation.expire(nowMs);
    if (isDue) monitor.check(Math.min(nowMs - checkedAtMs, 60_000), nowMs);
    if (isDue || isSettling !== wasSettling) for (const host of table.blocked) table.changed.add(host);
    if (isDue) checkedAtMs = nowMs;
    wasSettling = isSettling;
    dispatch(table, isSettling, nowMs);
    const notices = announce();
    for (const host of isDue && !isSettling ? hosts.values() : [])
      for (const need of host.queue) {
        if (isUnavailable(need, nowMs) === need.isUnavailable) continue;
        need.isUnavailable = !need.isUnavailable;
        if (need.isUnavailable) noticeOf(notices, host).unavailable.push(idOf(need));
        if (host.backlog.size > 0) table.changed.add(host);
      }
    if (nowMs - spreadAtMs < SPREADING_MS) return notices;
    spreadAtMs = nowMs;
    for (const host of hosts.values())
      if (host.needs.values().some((need) => isSpreading(need, nowMs))) noticeOf(notices, host).isSpreading = true;
    return notices;
  }

  return {
    join(joining, nowMs) {
      leave(joining.peer);
      const host = Object.assign(new Host(joining), { joinedAtMs: nowMs });
      hosts.set(host.peer, host);
      if (host.isRoot) table.roots.add(Object.assign(host, { slots: 128 }));
      reputation.apply(host, nowMs);
    },
    leave,
    update(peer, update, nowMs) {
      const host = hosts.get(peer);
      if (host !== undefined) applyUpdate({ table, reputation, monitor }, host, update, nowMs);
    },
    decide,
    decideUrgent(peer, nowMs, { isSettling }) {
      const host = hosts.get(peer);
      if (host !== undefined) dispatchUrgent(table, host, isSettling, nowMs);
      return announce();
    },
    *holdings(pack) {
      for (const host of hosts.values()) {
        const having = (kind: number): number[] => allSegments.filter((segment) => holds(host, pack, segment, kind));
        if (host.holdings.has(pack)) yield [host.peer, { pack, whole: having(WHOLE), partial: having(PARTIAL) }];
      }
    },
    atRisk: (seeder, minHolders) => atRisk([...hosts.values()], hosts.get(seeder), minHolders),
    stats() {
      let streams = 0;
      let waitingSegments = 0;
      for (const { receiving, queue, backlog } of hosts.values()) {
        streams += receiving.size;
        waitingSegments += backlog.values().reduce((sum, { segments }) => sum + segments.length, queue.length);
      }
      const suspended = [...hosts.values()]
        .filter((host) => host.isSuspended)
        .map(({ peer }) => ({ peer, reason: reputation.offenders.get(peer)?.reason ?? '' }));
      return { streams, waitingSegments, ...counts, suspended };
    },
  };
}

function assignmentOf({ need, from, isWhole, isFromPart }: Stream): Assignment {
  const assignment = { ...idOf(need), source: from, isWhole };
  // Tell the host not to wait for missing chunks. Guest reads leave small parts of many segments on many hosts, and
  // waiting at each partial holder would delay the download.
  return isFromPart ? { ...assignment, isFromPart } : assignment;
}

/**
 * Whether a waiting host can expect progress, because other hosts are receiving the pack or a seeder is due to send it.
 */
function isSpreading({ segment, host }: Need, nowMs: number): boolean {
  const { pack, seeders, all, fromRoot } = segment;
  if (nowMs - pack.advancedAtMs < 2 * SPREADING_MS) return true;
  const hasSeeder = seeders.values().some(({ peer }) => !host.avoided.has(peer));
  return hasSeeder && (all.sources.size === 0 || fromRoot !== undefined);
}

function atRisk(hosts: Host[], seeder: Host | undefined, minHolders: number): ReturnType<Scheduler['atRisk']> {
  const risks = new Map<PackId, { readonly rare: Set<number>; readonly needed: Set<number> }>();
  function isAtRisk(pack: PackId, segment: number): boolean {
    if (seeder === undefined || !holds(seeder, pack, segment)) return false;
    if (!risks.has(pack)) {
      const holders = hosts.filter((host) => host !== seeder && !host.isSuspended && host.holdings.has(pack));
      const having = (index: number): Host[] => holders.filter((h) => holds(h, pack, index, h.isRoot ? WHOLE : SEEN));
      const rare = allSegments.filter((index) => having(index).length < minHolders);
      risks.set(pack, { rare: new Set(rare), needed: new Set() });
    }
    const risk = risks.get(pack);
    if (risk?.rare.has(segment) === true) risk.needed.add(segment);
    return risk?.needed.has(segment) === true;
  }
  const needers = hosts.filter(({ needs, backlog }) => {
    const active = [...needs.keys()].map(({ pack, index }) => isAtRisk(pack.id, index));
    const seeded = [...backlog.values()].filter(({ pack }) => seeder?.holdings.has(pack));
    const later = seeded.flatMap(({ pack, segments }) => segments.map((each) => isAtRisk(pack, each)));
    return active.includes(true) || later.includes(true);
  });
  const segments = risks.values().reduce((sum, { needed }) => sum + needed.size, 0);
  return { segments, needers: needers.map(({ peer }) => peer) };
}
