/**
 * Chooses the source for an urgent need, one on which a reader is blocked. An urgent stream occupies no upload slot and
 * does not queue behind other streams.
 */
import { lastHolder } from './choose.ts';
import { PARTIAL, URGENT_STREAMS, canFeed, holds, isBehind, isUrgentPart, trusts } from './model.ts';
import type { Host, Need } from './model.ts';

/** Maximum number of hosts of each kind that a search considers. */
const CANDIDATES = 64;
/**
 * The cost of each stream that a source is already sending, in relay hops. It is high because a second reader halves
 * the source's speed.
 */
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
  // A guess picks a node that may have the chunks. Guess at most once, because a wrong guess costs a round trip. Never
  // guess for an entire segment, because a stream from a seeder could be relayed to other hosts.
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

/**
 * Yields the hosts that are urgently fetching the same chunks. Guests that boot from the same image often read them at
 * the same time.
 */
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
