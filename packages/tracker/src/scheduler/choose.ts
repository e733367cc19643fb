/** Chooses what a host reads next, and from whom. */
import { STREAMS, depthOf, holds, partialBit } from './model.ts';
import type { Host, Need, Pool } from './model.ts';
import type { Registry } from './registry.ts';

/** A host reads one of this many next segments from other nodes, so that an image arrives roughly in order. */
const AHEAD = 16;
/** A search compares this many sources. */
const CANDIDATES = 8;
/** A host that needs this share of a segment takes all of it, and can then pass it on. */
const NEARLY_ALL = 0.75;
/** A host tries this many holders of a part of a segment before it reads from the origin. */
const PARTIAL_TRIES = 3;

export interface Choice {
  readonly need: Need;
  readonly source: Host;
}

/** Each segment leaves a seeder once and enters each zone once. Otherwise the rarest one in the zone comes first. */
export function choose(registry: Registry, host: Host, isSettling: boolean, nowMs: number): Choice | undefined {
  const hasRoot = registry.seeders.size === 0 || registry.seeders.values().some((s) => s.sending.size < s.slots);
  host.waitsForRoot = false;
  const rare: { need: Need; pool: Pool; copies: number }[] = [];
  let fresh: Choice | undefined;
  let seen = 0;
  for (const need of host.queue) {
    const pool = poolFor(need);
    if (pool === undefined) {
      host.waitsForRoot = true;
      const source =
        fresh === undefined &&
        need.retryAtMs <= nowMs &&
        (hasRoot || need.segment.seeders.size === 0) &&
        firstSource(registry, need, isSettling);
      if (source) fresh = { need, source };
    } else if (seen++ < AHEAD) {
      if (pool.open.size > 0 && (pool === need.near || !leavesToOthers(need, need.near)))
        rare.push({ need, pool, copies: need.near.sources.size });
    } else if (fresh !== undefined || !hasRoot) break;
  }
  if (fresh !== undefined && !host.receiving.values().some(({ source }) => source?.isSeeder)) return fresh;
  for (const { need, pool } of rare.sort((a, b) => a.copies - b.copies)) {
    const source = cheapest(pool, need);
    if (source !== undefined) return { need, source };
  }
  return fresh;
}

/** The nodes from which the host may read the segment: those of its zone, or else all. Undefined: there are none. */
export function poolFor(need: Need): Pool | undefined {
  if (hasSource(need.near, need)) return need.near;
  return hasSource(need.segment.all, need) ? need.segment.all : undefined;
}

function hasSource({ sources }: Pool, { host }: Need): boolean {
  if (sources.size > host.avoided.size || sources.size === 0) return sources.size > 0;
  return sources.values().some(({ peer }) => !host.avoided.has(peer));
}

/** The free source with the least load that is nearest to the root of the segment's tree. */
function cheapest(pool: Pool, need: Need): Host | undefined {
  let best: Host | undefined;
  let bestCost = Infinity;
  let left = CANDIDATES;
  for (const source of pool.open) {
    if (source.sending.size >= source.slots) {
      pool.open.delete(source);
      source.parkedIn.add(pool);
      continue;
    }
    const cost = costOf(source, need);
    if (cost < bestCost) [best, bestCost] = [source, cost];
    if (cost === 0 || (cost < Infinity && --left === 0)) break;
  }
  return best;
}

function costOf(source: Host, { host, segment }: Need): number {
  if (host.avoided.has(source.peer)) return Infinity;
  return source.sending.size + depthOf(source.peer, segment, host) + STREAMS * source.complaints.size;
}

/** Another node for a stream that exists. Other streams may wait for this one, so a busy source will do. */
export function otherSource(need: Need): Host | undefined {
  for (const pool of [need.near, need.segment.all]) {
    let best: Host | undefined;
    let bestCost = Infinity;
    let left = 4 * CANDIDATES;
    for (const sources of [pool.open, pool.sources])
      for (const source of sources) {
        if (source.peer === need.stream?.from || source.sending.size > source.slots + 1) continue;
        const cost = costOf(source, need) + (source.sending.size < source.slots ? 0 : 4 * STREAMS);
        if (cost < bestCost) [best, bestCost] = [source, cost];
        if (cost < Infinity && --left <= 0) break;
      }
    if (best !== undefined) return best;
  }
  return undefined;
}

/** A slow or suspect host does not fetch a segment for others while one of them can do that. */
function leavesToOthers(need: Need, pool: Pool, mustHaveOrigin = false): boolean {
  const isGood = ({ host }: Need): boolean => host.leafUntilMs === 0 && host.setAside === undefined;
  if (isGood(need)) return false;
  const others = pool.waiting.values().take(4 * CANDIDATES);
  return others.some((other) => isGood(other) && (other.hasOrigin || !mustHaveOrigin));
}

/** The source of a segment that no usable node has whole: a seeder, a holder of a part, or the origin. */
export function firstSource(registry: Registry, need: Need, isSettling: boolean): Host | undefined {
  const { host, segment } = need;
  if (hasSeeder(need)) return leavesToOthers(need, segment.all) ? undefined : freeSeeder(need);
  if (isComing(need)) return undefined;
  const holder = untriedHolder(need);
  if (holder !== undefined) return holder.sending.size < holder.slots ? holder : undefined;
  if (!need.hasOrigin || isSettling || leavesToOthers(need, segment.all, true)) return undefined;
  return admits(registry.origin, host) ? registry.origin : undefined;
}

function hasSeeder({ segment, tried }: Need): boolean {
  return tried === undefined ? segment.seeders.size > 0 : segment.seeders.values().some((s) => !tried.includes(s.peer));
}

/** Whether another host reads the segment from the origin, or a seeder receives it. */
function isComing({ segment, host }: Need): boolean {
  const reader = segment.fromOrigin?.need.host;
  return reader !== undefined && reader !== host && !host.avoided.has(reader.peer) && reader.setAside === undefined;
}

export function freeSeeder({ host, segment, tried }: Need): Host | undefined {
  let best: Host | undefined;
  const load = (seeder: Host): number => seeder.sending.size / seeder.slots + (host.avoided.has(seeder.peer) ? 1 : 0);
  for (const seeder of segment.seeders)
    if (admits(seeder, host) && !tried?.includes(seeder.peer) && (!best || load(seeder) < load(best))) best = seeder;
  return best;
}

/** One machine never gets the last slot of a seeder or the origin, so it cannot keep all others from them. */
function admits(root: Host, host: Host): boolean {
  if (root.sending.size !== root.slots - 1) return root.sending.size < root.slots;
  return root.sending.values().some(({ need }) => need.host.machine !== host.machine);
}

function untriedHolder(need: Need): Host | undefined {
  const { host, segment, tried = [] } = need;
  if (tried.length >= PARTIAL_TRIES) return undefined;
  let busy: Host | undefined;
  for (const holder of segment.pack.holders) {
    if (holder.setAside !== undefined || !holds(holder, segment, partialBit) || tried.includes(holder.peer)) continue;
    if (host.avoided.has(holder.peer) || depthOf(holder.peer, segment, host) > 0) continue;
    if (holder.sending.size < holder.slots) return holder;
    busy = holder;
  }
  return busy;
}

/** Whether the host has nothing to wait for. */
export function isUnavailable(need: Need): boolean {
  if (need.hasOrigin || poolFor(need) !== undefined || hasSeeder(need) || isComing(need)) return false;
  return (
    untriedHolder(need) === undefined &&
    !need.segment.all.waiting
      .values()
      .take(64)
      .some((n) => n.hasOrigin)
  );
}

/** One whole copy is cheaper than many parts if the waiting hosts need more than the sources can send. */
export function takesWhole({ need, source }: Choice): boolean {
  const { host, segment, share } = need;
  if (!segment.all.sources.has(source) && !segment.seeders.has(source)) return false;
  if (share >= NEARLY_ALL || need.stream?.isWhole === true) return true;
  return host.leafUntilMs === 0 && segment.demand > 1 + 2 * STREAMS * segment.all.sources.size;
}
