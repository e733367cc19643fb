/** Chooses the source of a need for which a reader waits. Such a need takes no slot, and waits for no other stream. */
import { lastHolder } from './choose.ts';
import { PARTIAL, URGENT_STREAMS, canFeed, holds, isBehind, isUrgentPart, trusts } from './model.ts';
import type { Host, Need } from './model.ts';

/** A search looks at this many hosts of each kind. */
const CANDIDATES = 64;
/** A second reader halves the speed of a source. That costs as much as this many relays on the way. */
const LOAD_COST = 8;

/** Undefined: no source is known. `origin` is undefined while no host may be sent there. */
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

/** A host that can probably send the urgent chunks at once, other than the source of the need's stream. */
export function readySource(need: Need): Host | undefined {
  const { host, segment, zonePool, tried } = need;
  const isReady = (node: Host): boolean => !isBehind(node, need) && !tried.includes(node.peer);
  const isQuick = (source: Host): boolean => !host.stalledPeers.has(source.peer);
  const isGoodNode = (node: Host): boolean => isQuick(node) && node.urgentSending < URGENT_STREAMS;
  const isGoodAndReady = (node: Host): boolean => isGoodNode(node) && isReady(node);
  // A guess costs a round trip if it is wrong. A whole segment from a seeder can be passed on.
  const mayGuess = tried.length === 0 && need.share < 1;
  return (
    best(need, zonePool.sources, isGoodAndReady) ??
    best(need, segment.all.sources, isGoodAndReady) ??
    (mayGuess ? best(need, readersOfSameChunks(need), isGoodNode) : undefined) ??
    (mayGuess ? best(need, holdersOfParts(need), isGoodNode) : undefined) ??
    best(need, segment.seeders, isQuick) ??
    best(need, segment.all.sources, isReady) ??
    best(need, segment.seeders, () => true)
  );
}

/** Guests of one image read the same chunks when they boot, and often at the same time. */
function* readersOfSameChunks({ segment, position }: Need): Generator<Host> {
  for (const stream of segment.streams.values())
    if (isUrgentPart(stream) && stream.from !== undefined && stream.need.position === position) yield stream.need.host;
}

function* holdersOfParts({ segment: { pack, index, streams } }: Need): Generator<Host> {
  for (const holder of pack.holders)
    if (holds(holder, pack.id, index, PARTIAL) && !streams.has(holder.peer)) yield holder;
}

/** The usable one of these hosts with the least load that is nearest to the root of the segment's tree. */
function best(need: Need, hosts: Iterable<Host>, isSuitable: (host: Host) => boolean): Host | undefined {
  let found: Host | undefined;
  let foundCost = Infinity;
  for (const host of Iterator.from(hosts).take(CANDIDATES)) {
    const cost = LOAD_COST * host.sending.size + (need.segment.streams.get(host.peer)?.depth ?? 0);
    const isUsable = host !== need.stream?.source && !host.isSetAside && trusts(need, host);
    if (cost >= foundCost || !isUsable || !isSuitable(host) || !canFeed(host, need)) continue;
    if (cost === 0) return host;
    found = host;
    foundCost = cost;
  }
  return found;
}
