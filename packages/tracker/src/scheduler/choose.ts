/** Chooses the next segment that a host fetches, and its source. */
import { PARTIAL, STREAMS, canFeed, holds, isBehind, isFree, trusts } from './model.ts';
import type { Choice, Host, Need, Pool, Segment } from './model.ts';
import { fromSoleHolder } from './sole-holders.ts';

/**
 * A host chooses only among this many upcoming segments when reading from nodes, so an image arrives roughly in order.
 */
const AHEAD = 16;
/** Number of sources compared in one search. */
const CANDIDATES = 8;
/** A host that needs at least this fraction of a segment fetches all of it, so that it can relay the segment. */
const NEARLY_ALL = 0.75;
/** Number of partial holders of a segment to try before falling back to a seeder or the origin. */
const PARTIAL_TRIES = 3;
/** Number of partial holders to try if neither a seeder nor the origin is available. */
export const MAX_TRIED = 64;

/** Maximum number of origin streams for one group of hosts. An origin stream cannot be relayed until it finishes. */
const ORIGIN_STREAMS = 6;
/**
 * A host that has just started downloading skips a relay that is deeper than this in the distribution tree and has not
 * received any data yet.
 */
const MAX_NEW_DEPTH = 6;
/**
 * After this long without a stream, a host can read from a busy source, whose slots may be occupied by slow readers.
 */
const STARVED_MS = 1000;
/** Number of streams that a source sends to starved hosts in addition to its slots. */
const STARVED_SLOTS = 2 * STREAMS;
/** A host keeps waiting for a failed source if it is allowed to retry the source within this time. */
const SOON_MS = 1000;

const isGood = (host: Host): boolean => host.leafUntilMs === 0 && !host.isSuspended && host.slots > STREAMS / 2;

/**
 * Chooses the host's next segment and its source. Each segment is read from a root (a seeder or the origin) only once
 * and enters each zone only once. Otherwise, the segment that is rarest in the host's zone comes first.
 */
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
  // Keep one slot free for segments from nodes, because a root can be paused. A seeder can use that slot if all the
  // other streams are waiting for the origin.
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
  // A stream from a root sets the pace for every host that relays it, so starting more streams than the relays can
  // handle would slow all of them down.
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

/**
 * The source nodes that the host can use for the segment: those in its zone if possible, otherwise all. Undefined if
 * there are none.
 */
function poolFor(need: Need): Pool | undefined {
  if (hasAny(need.zonePool.sources, need)) return need.zonePool;
  return hasAny(need.segment.all.sources, need) ? need.segment.all : undefined;
}

function hasAny(sources: Set<Host>, need: Need): boolean {
  if (sources.size === 0) return false;
  // Skip the search if the host avoids no source. A seeder must always search, because it can be listed as a source of
  // a segment that it needs itself.
  if (need.host.avoided.size === 0 && !need.host.isRoot) return true;
  return sources.values().some((source) => trusts(need, source));
}

const hasSeeder = (need: Need): boolean => hasAny(need.segment.seeders, need);

/** Returns the free source with the lowest load that is closest to the root of the segment's distribution tree. */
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
  // Reserve a segment's last free upload slot for a host that can relay the segment.
  const isLastSlot = pool.waiting.size > 2 && spareSlots(best, need.segment) <= 1 && isLastSource(best, pool);
  return isLastSlot && spareSlots(need.host) <= 0 ? undefined : best;
}

/** The host's free upload slots, minus one reserved for each other incoming segment that only this host can relay. */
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
  // Hosts that arrive one by one would form a long relay chain. Rejecting deep relays makes them wait for the next
  // periodic check, when they form a tree instead.
  const isEarly = depth > MAX_NEW_DEPTH && need.host.busyMs === 0 && relay?.need.permille === 0;
  if (isEarly || !trusts(need, source) || isBehind(source, need)) return Infinity;
  return source.sending.size + STREAMS - source.slots + depth + STREAMS * source.complaints.size;
}

/**
 * Finds a replacement node for an existing stream. A busy source is acceptable, because other streams may depend on
 * this one.
 */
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

/**
 * Whether a slow or suspended host should let another waiting host fetch the segment first, because the others would
 * depend on it.
 */
function leavesToOthers({ host }: Need, { waiting }: Pool, mustHaveOrigin = false): boolean {
  const canFetch = (other: Need): boolean => isGood(other.host) && (other.hasOrigin || !mustHaveOrigin);
  return !isGood(host) && waiting.values().take(64).some(canFetch);
}

/**
 * Chooses the source for a segment that no usable node has in full: a partial holder, a seeder, or the given origin.
 */
export function firstSource(need: Need, origin: Host | undefined): Host | undefined {
  const { segment } = need;
  if (isComing(need)) return undefined;
  const holder = lastHolder(need);
  if (holder !== undefined && isFree(holder)) return holder;
  // A holder can pretend to be busy indefinitely, so a starved host stops waiting for it.
  if (holder !== undefined && !(hasSeeder(need) && need.host.starvedMs >= STARVED_MS)) return undefined;
  if (holder !== undefined && holder.usedSlots < holder.slots + STARVED_SLOTS) return holder;
  if (hasSeeder(need)) return leavesToOthers(need, segment.all) ? undefined : freeSeeder(need);
  if (!need.hasOrigin || origin === undefined || !trusts(need, origin)) return undefined;
  return admits(origin, need) && !leavesToOthers(need, segment.all, true) ? origin : undefined;
}

/** Whether another host, which this host can read from, is already fetching the segment from a root. */
function isComing(need: Need): boolean {
  const { fromRoot } = need.segment;
  // Do not wait for an origin stream if a seeder has the segment, because a malicious host can fake a slow origin
  // stream.
  const reader = fromRoot?.from === undefined && hasSeeder(need) ? undefined : fromRoot?.need.host;
  return reader !== undefined && reader !== need.host && !reader.isSuspended && trusts(need, reader);
}

export function freeSeeder(need: Need): Host | undefined {
  let best: Host | undefined;
  for (const seeder of need.segment.seeders)
    if (trusts(need, seeder) && admits(seeder, need) && !(best && best.sending.size <= seeder.sending.size))
      best = seeder;
  return best;
}

/** Shared segments can use twice a root's slots, so they do not queue behind segments that only one host needs. */
const admits = (root: Host, { segment }: Need): boolean => root.usedSlots < root.slots * (segment.isShared ? 2 : 1);

/**
 * Returns a host that has part of the segment. If neither a seeder nor the origin is available, a suspended holder also
 * qualifies, because the complaints against it may have been unfounded.
 */
export function lastHolder(need: Need): Host | undefined {
  const { pack, index } = need.segment;
  const hasRoot = need.hasOrigin || hasSeeder(need);
  let busy: Host | undefined;
  for (const holder of need.tried.length < (hasRoot ? PARTIAL_TRIES : MAX_TRIED) ? pack.holders : []) {
    const isPartial = holds(holder, pack.id, index, PARTIAL) && !need.tried.includes(holder.peer);
    const has = holder.isSuspended ? !hasRoot && (isPartial || holds(holder, pack.id, index)) : isPartial;
    if (!has || !trusts(need, holder) || holder === need.host || need.segment.streams.has(holder.peer)) continue;
    if (isFree(holder)) return holder;
    busy = holder;
  }
  return hasRoot && need.failures + need.tried.length > 0 ? undefined : busy;
}

/**
 * Whether the segment has no current or prospective source. A source that will be retried within a second still counts.
 */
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

/**
 * Whether the host should fetch the entire segment instead of only the chunks it needs. If the waiting hosts need more
 * than the sources can send, one full transfer that can be relayed is cheaper than many partial transfers.
 */
export function takesWhole({ need, source }: Choice): boolean {
  const { host, segment, share } = need;
  if (!segment.all.sources.has(source) && !holds(source, segment.pack.id, segment.index)) return false;
  // An urgent stream carries no extra chunks, so it counts as whole only if it happens to complete the segment.
  if (need.urgentPosition !== undefined) return share === 1 && isGood(host);
  if (share >= NEARLY_ALL || need.stream?.isWhole === true) return true;
  return isGood(host) && !host.isRoot && segment.demand > 1 + 2 * STREAMS * segment.all.sources.size;
}
