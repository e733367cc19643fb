/** Chooses the next segment of a host, and its source. */
import { PARTIAL, STREAMS, canFeed, holds, isBehind, isFree, trusts } from './model.ts';
import type { Choice, Host, Need, Pool, Segment } from './model.ts';
import { fromSoleHolder } from './sole-holders.ts';

/** A host reads one of this many next segments from other nodes, so that an image arrives roughly in order. */
const AHEAD = 16;
/** A search compares this many sources. */
const CANDIDATES = 8;
/** A host that needs this share of a segment takes all of it, and can then pass it on. */
const NEARLY_ALL = 0.75;
/** A host tries this many holders of a part of a segment before it reads from a seeder or the origin. */
const PARTIAL_TRIES = 3;
/** A host that has neither tries this many. */
export const MAX_TRIED = 64;

/** Maximum number of streams from the origin for one group of hosts. They cannot be relayed before they end. */
const ORIGIN_STREAMS = 6;
/** A host that has just begun does not read through more relays than this while they have received nothing. */
const MAX_NEW_DEPTH = 6;
/** After this time without a stream a host may read from a busy source, whose slots slow readers may have taken. */
const STARVED_MS = 1000;
/** A source sends this many streams above its slots to such hosts. */
const STARVED_SLOTS = 2 * STREAMS;
/** A host waits for a source that it may try again within this time. */
const SOON_MS = 1000;

const isGood = (host: Host): boolean => host.leafUntilMs === 0 && !host.isSetAside && host.slots > STREAMS / 2;

/** Each segment leaves a root once and enters each zone once. Otherwise the rarest one in the zone comes first. */
export function choose(host: Host, origin: Host | undefined): Choice | undefined {
  const rare: Need[] = [];
  let shared: Choice | undefined;
  let own: Choice | undefined;
  let fromRoots = 0;
  let flowing = 0;
  let seen = 0;
  for (const { source, need, isUrgent } of host.receiving) {
    if (source?.isRoot === true && !isUrgent) fromRoots += 1;
    if (need.segment.fromRoot !== undefined && need.segment.isShared) flowing += 1;
  }
  // One slot stays free for other segments, because a root can be paused.
  // A seeder may take it if all others wait for the origin.
  const isOriginFull = [...host.receiving].filter(({ from }) => from === undefined).length >= STREAMS - 1;
  let tries = fromRoots < STREAMS - 1 || isOriginFull ? CANDIDATES : 0;
  for (const need of host.queue) {
    const pool = poolFor(need);
    const { fromRoot, isShared } = need.segment;
    if (fromRoot !== undefined) flowing += 1;
    if (pool !== undefined) {
      if (seen++ >= AHEAD || pool.open.size === 0) continue;
      if (pool === need.zonePool || !leavesToOthers(need, need.zonePool)) rare.push(need);
    } else if (tries > 0 && !need.isUnavailable && (isShared ? shared : own) === undefined && !isComing(need)) {
      if (isOriginFull && !hasSeeder(need)) continue;
      const source = firstSource(need, origin);
      if (source === undefined) tries -= 1;
      else if (isShared) shared = { need, source };
      else own = { need, source };
    }
  }
  // A stream from a root sets the pace of all hosts that relay it. More streams than they can take would slow each.
  const maxFlowing = shared?.source === origin ? ORIGIN_STREAMS : STREAMS;
  const first = shared !== undefined && (flowing < maxFlowing || !shared.source.isRoot) ? shared : own;
  if (first !== undefined && fromRoots === 0) return first;
  const sole = fromSoleHolder(host);
  if (sole !== undefined) return sole;
  for (const need of rare.sort((a, b) => a.zonePool.sources.size - b.zonePool.sources.size)) {
    const source = cheapest(poolFor(need) ?? need.zonePool, need);
    if (source !== undefined) return { need, source };
  }
  if (first !== undefined || host.receiving.size > 0 || host.starvedMs < STARVED_MS) return first;
  const need = host.queue.find((each) => each.zonePool.sources.size > 0) ?? host.queue.find(poolFor);
  const source = need && otherSource(need, STARVED_SLOTS);
  return need && source && { need, source };
}

/** The nodes from which the host may read the segment: those of its zone, or else all. Undefined: there are none. */
function poolFor(need: Need): Pool | undefined {
  if (hasAny(need.zonePool.sources, need)) return need.zonePool;
  return hasAny(need.segment.all.sources, need) ? need.segment.all : undefined;
}

function hasAny(sources: Set<Host>, need: Need): boolean {
  if (sources.size === 0) return false;
  // A seeder can be among the sources of a segment that it needs.
  if (need.host.avoided.size === 0 && !need.host.isRoot) return true;
  return sources.values().some((source) => trusts(need, source));
}

const hasSeeder = (need: Need): boolean => hasAny(need.segment.seeders, need);

/** The free source with the least load that is nearest to the root of the segment's tree. */
function cheapest(pool: Pool, need: Need): Host | undefined {
  let best: Host | undefined;
  let bestCost = Infinity;
  let left = CANDIDATES;
  for (const source of pool.open) {
    if (!isFree(source)) {
      pool.open.delete(source);
      source.parkedIn.add(pool);
      continue;
    }
    const cost = costOf(source, need);
    if (cost < bestCost && (spareSlots(source, need.segment) > 0 || isLastSource(source, pool))) {
      best = source;
      bestCost = cost;
    }
    if (bestCost === 0 || (best !== undefined && --left <= 0)) break;
  }
  if (best === undefined || !canFeed(best, need)) return undefined;
  // The last free slot of a segment goes to a host that can pass the segment on.
  const isLastSlot = pool.waiting.size > 2 && spareSlots(best, need.segment) <= 1 && isLastSource(best, pool);
  return isLastSlot && spareSlots(need.host) <= 0 ? undefined : best;
}

/** The free slots of a host, without one for each other arriving segment that only this host can pass on. */
function spareSlots(host: Host, except?: Segment): number {
  let spare = host.slots - host.usedSlots;
  for (const { need, isWhole } of host.receiving)
    if (isWhole && need.segment !== except && isLastSource(host, need.zonePool)) spare -= 1;
  return spare;
}

function isLastSource(host: Host, { open, waiting, sources }: Pool): boolean {
  if (waiting.size === 0 || open.size > CANDIDATES || !sources.has(host)) return false;
  for (const other of open) if (other !== host && isFree(other)) return false;
  return true;
}

function costOf(source: Host, need: Need): number {
  const relay = need.segment.streams.get(source.peer);
  const depth = relay?.depth ?? 0;
  // Hosts that arrive one by one would form a chain. So they wait for the next check, and then form a tree together.
  const isEarly = depth > MAX_NEW_DEPTH && need.host.busyMs === 0 && relay?.need.permille === 0;
  if (isEarly || !trusts(need, source) || isBehind(source, need)) return Infinity;
  return source.sending.size + STREAMS - source.slots + depth + STREAMS * source.complaints.size;
}

/** Another node for a stream that exists. Other streams may wait for this one, so a busy source will do. */
export function otherSource(need: Need, extraSlots = 2): Host | undefined {
  for (const pool of [need.zonePool, need.segment.all]) {
    const candidates = [pool.open, pool.sources].flatMap((sources) => [...sources.values().take(8 * CANDIDATES)]);
    let best: Host | undefined;
    let bestCost = Infinity;
    for (const source of candidates) {
      const cost = costOf(source, need) + (isFree(source) ? 0 : 4 * STREAMS);
      if (
        cost < bestCost &&
        source !== need.stream?.source &&
        source.usedSlots < source.slots + extraSlots &&
        canFeed(source, need)
      ) {
        best = source;
        bestCost = cost;
      }
    }
    if (best !== undefined) return best;
  }
  return undefined;
}

/** A slow or suspect host does not fetch a segment for others while one of them can do that. */
function leavesToOthers({ host }: Need, { waiting }: Pool, mustHaveOrigin = false): boolean {
  const canFetch = (other: Need): boolean => isGood(other.host) && (other.hasOrigin || !mustHaveOrigin);
  return !isGood(host) && waiting.values().take(64).some(canFetch);
}

/** The source of a segment that no usable node has whole: a holder of a part, a seeder, or the given origin. */
export function firstSource(need: Need, origin: Host | undefined): Host | undefined {
  const { segment } = need;
  if (isComing(need)) return undefined;
  const holder = lastHolder(need);
  if (holder !== undefined && isFree(holder)) return holder;
  // A holder can pretend to be busy for ever, so a host that has nothing else to do does not wait for it.
  if (holder !== undefined && !(hasSeeder(need) && need.host.starvedMs >= STARVED_MS)) return undefined;
  if (holder !== undefined && holder.usedSlots < holder.slots + STARVED_SLOTS) return holder;
  if (hasSeeder(need)) return leavesToOthers(need, segment.all) ? undefined : freeSeeder(need);
  if (!need.hasOrigin || origin === undefined || !trusts(need, origin)) return undefined;
  return admits(origin, need) && !leavesToOthers(need, segment.all, true) ? origin : undefined;
}

/** Whether another host, which this one can read from, takes the segment from a root. */
function isComing(need: Need): boolean {
  const { fromRoot } = need.segment;
  // A host can invent a slow stream from the origin.
  const reader = fromRoot?.from === undefined && hasSeeder(need) ? undefined : fromRoot?.need.host;
  return reader !== undefined && reader !== need.host && !reader.isSetAside && trusts(need, reader);
}

export function freeSeeder(need: Need): Host | undefined {
  let best: Host | undefined;
  for (const seeder of need.segment.seeders)
    if (trusts(need, seeder) && admits(seeder, need) && !(best && best.sending.size <= seeder.sending.size))
      best = seeder;
  return best;
}

/** Segments that several hosts need do not wait behind those that only one host needs. */
const admits = (root: Host, { segment }: Need): boolean => root.usedSlots < root.slots * (segment.isShared ? 2 : 1);

/** A holder of a part. Without a root also a holder that is set aside, because its accusers may have lied. */
export function lastHolder(need: Need): Host | undefined {
  const { pack, index } = need.segment;
  const hasRoot = need.hasOrigin || hasSeeder(need);
  let busy: Host | undefined;
  for (const holder of need.tried.length < (hasRoot ? PARTIAL_TRIES : MAX_TRIED) ? pack.holders : []) {
    const isPartial = holds(holder, pack.id, index, PARTIAL) && !need.tried.includes(holder.peer);
    const has = holder.isSetAside ? !hasRoot && (isPartial || holds(holder, pack.id, index)) : isPartial;
    if (!has || !trusts(need, holder) || holder === need.host || need.segment.streams.has(holder.peer)) continue;
    if (isFree(holder)) return holder;
    busy = holder;
  }
  return hasRoot && need.failures + need.tried.length > 0 ? undefined : busy;
}

/** Whether the host has nothing to wait for. A source that it tries again within a second still counts. */
export function isUnavailable(need: Need, nowMs: number): boolean {
  const { all, streams, seeders } = need.segment;
  if (need.hasOrigin || poolFor(need) !== undefined || hasSeeder(need) || isComing(need)) return false;
  const isRetried = ({ peer }: Host): boolean => {
    const retryAtMs = need.host.avoided.get(peer);
    return retryAtMs !== undefined && retryAtMs <= nowMs + SOON_MS;
  };
  const mayBring = (other: Need): boolean => isGood(other.host) && trusts(need, other.host);
  if ([...all.sources, ...seeders].some(isRetried) || lastHolder(need) !== undefined) return false;
  if (streams.values().some(({ isWhole, need: other }) => isWhole && trusts(need, other.host))) return false;
  const others = all.waiting.values().take(64);
  return !others.some((other) => other.hasOrigin && mayBring(other));
}

/** One whole copy is cheaper than many parts if the waiting hosts need more than the sources can send. */
export function takesWhole({ need, source }: Choice): boolean {
  const { host, segment, share } = need;
  if (!segment.all.sources.has(source) && !holds(source, segment.pack.id, segment.index)) return false;
  // An urgent stream brings no other chunks. It counts as whole if it completes the segment.
  if (need.urgentPosition !== undefined) return share === 1 && isGood(host);
  if (share >= NEARLY_ALL || need.stream?.isWhole === true) return true;
  return isGood(host) && !host.isRoot && segment.demand > 1 + 2 * STREAMS * segment.all.sources.size;
}
