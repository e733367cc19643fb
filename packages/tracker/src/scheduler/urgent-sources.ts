/**
 * Chooses the source for an urgent need, one on which a reader is blocked. It occupies no slot and waits for no other
 * stream.
 */
import { lastHolder } from './choose.ts';
import { PARTIAL, URGENT_STREAMS, canFeed, holds, isBehind, isUrgentPart, trusts } from './model.ts';
import type { Host, Need } from './model.ts';

/** Maximum number of hosts of each kind that a search considers. */
const CANDIDATES = 64;
/** A second reader halves a source's speed, which is weighted the same as this many relay hops. */
const LOAD_COST = 8;

/** Returns undefined if no source is known. Pass undefined as `origin` while origin reads must not be assigned. */
export function urgentSource(need: Need, origin: Host | undefined): Host | undefined {
  const usableOrigin = need.hasOrigin && origin !== undefined && trusts(need, origin) ? origin : undefined;
  const isUntried = (host: Host): boolean => !need.tried.includes(host.peer);
  return (
    readySource(need) ??
    lastHolder(need) ??
    best(need, need.segment.all.sources, isUntried) ??
    usableOrigin ??
    best(need, need.segment.all.sources, () => true)
  );
}

/** Returns a host, other than the need's current source, that can probably send the urgent chunks immediately. */
export function readySource(need: Need): Host | undefined {
  const { host, segment, zonePool, tried } = need;
  const isReady = (node: Host): boolean => !isBehind(node, need) && !tried.includes(node.peer);
  const isResponsive = (source: Host): boolean => !host.stalledPeers.has(source.peer);
  const isGoodNode = (node: Host): boolean => isResponsive(node) && node.urgentSending < URGENT_STREAMS;
  const isGoodAndReady = (node: Host): boolean => isGoodNode(node) && isReady(node);
  // Guess at most once, because a wrong guess costs a round trip. Never guess for an entire segment, which can be
  // relayed if it comes from a seeder.
  const mayGuess = tried.length === 0 && need.share < 1;
  return (
    best(need, zonePool.sources, isGoodAndReady) ??
    best(need, segment.all.sources, isGoodAndReady) ??
    (mayGuess ? best(need, readersOfSameChunks(need), isGoodNode) : undefined) ??
    (mayGuess ? best(need, holdersOfParts(need), isGoodNode) : undefined) ??
    best(need, segment.seeders, isResponsive) ??
    best(need, segment.all.sources, isReady) ??
    best(need, segment.seeders, () => true)
  );
}

/** Guests that boot from the same image read the same chunks, often at the same time. */
function* readersOfSameChunks({ segment, position }: Need): Generator<Host> {
  for (const stream of segment.streams.values())
    if (isUrgentPart(stream) && stream.from !== undefined && stream.need.position === position) yield stream.need.host;
}

function* holdersOfParts({ segment: { pack, index, streams } }: Need): Generator<Host> {
  for (const holder of pack.holders)
    if (holds(holder, pack.id, index, PARTIAL) && !streams.has(holder.peer)) yield holder;
}

/** Returns the usable host with the lowest load that is closest to the root of the segment's distribution tree. */
function best(need: Need, hosts: Iterable<Host>, isSuitable: (host: Host) => boolean): Host | undefined {
  let found: Host | undefined;
  let foundCost = Infinity;
  for (const host of Iterator.from(hosts).take(CANDIDATES)) {
    const cost = LOAD_COST * host.sending.size + (need.segment.streams.get(host.peer)?.depth ?? 0);
    const isUsable = host !== need.stream?.source && !host.isSuspended && trusts(need, host);
    if (cost >= foundCost || !isUsable || !isSuitable(host) || !canFeed(host, need)) continue;
    if (cost === 0) return host;
    found = host;
    foundCost = cost;
  }
  return found;
}
