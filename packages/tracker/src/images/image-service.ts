import type { ImageLocator, PeerId } from '@quarry/content';
import { createTokenBucket, shuffled } from '@quarry/runtime';
import type { TokenBucket } from '@quarry/runtime';
import type { Session, Tracker, TrackerContext, TrackerService } from '../service.ts';
import { createRequesterTrees, createTombstoneTable } from './image-tables.ts';
import { imageChannel, MAX_LOOKUP_RESULTS } from './image-messages.ts';
import type { Announcement, ImageNotice, ImageUpdate, Lookup, LookupAnswer } from './image-messages.ts';

/**
 * A node can always announce `guaranteed` topics, and up to `perNode` while all nodes together stay below `total`.
 * Seeders are unlimited.
 */
const TOPICS = { guaranteed: 1024, perNode: 65_536, total: 2 ** 19 } as const;
/** Number of holders returned for a `few` lookup. */
const FEW = 4;

/** Registers the service that tracks which hosts have an image, and which images have been deleted. */
export function serveImages(tracker: Tracker): void {
  tracker.serve(imageChannel, createImageService);
}

function createImageService(context: TrackerContext<ImageNotice>): TrackerService<ImageUpdate> {
  const { clock, sessions } = context;
  const hosts = new Map<PeerId, { readonly topics: Set<string>; readonly budget: TokenBucket }>();
  const holders = new Map<string, Set<PeerId>>();
  const tombstones = createTombstoneTable();
  const trees = createRequesterTrees(sessions);
  let total = 0;

  const notify = (peer: PeerId, locator: string, all: readonly Uint8Array[]): void => {
    const relayed = all.map((signed) => ({ locator: locator as ImageLocator, signed }));
    if (all.length > 0) context.send(peer, { tombstones: relayed, answer: undefined });
  };
  const announce = ({ peer, role }: Session, topics: Set<string>, { topic, hasRecord }: Announcement): void => {
    const isCounted = role !== 'seeder';
    if (topics.delete(topic) && isCounted) total -= 1;
    if (holders.get(topic)?.delete(peer) && holders.get(topic)?.size === 0) holders.delete(topic);
    if (!hasRecord) return;
    notify(peer, topic, tombstones.find(topic));
    const most = total < TOPICS.total ? TOPICS.perNode : TOPICS.guaranteed;
    if (isCounted && topics.size >= most) return;
    topics.add(topic);
    if (isCounted) total += 1;
    holders.set(topic, (holders.get(topic) ?? new Set<PeerId>()).add(peer));
  };
  const answer = (requester: Session, { id, topic, wants }: Lookup, isAllowed: boolean): LookupAnswer => {
    const known = isAllowed && (wants === 'few' || wants === 'many') ? holders.get(topic) : undefined;
    const others = [...(known ?? [])].filter((peer) => peer !== requester.peer);
    const kindOf = (peer: PeerId) => (sessions.get(peer)?.role === 'seeder' ? 'seeders' : 'nodes');
    const { seeders = [], nodes = [] } = Object.groupBy(others, kindOf);
    const size = wants === 'many' ? MAX_LOOKUP_RESULTS : FEW;
    const sample = (peers: PeerId[], most = size): PeerId[] => shuffled(peers, context.random).slice(0, most);
    const joins = wants === 'parent' ? isAllowed : wants === 'few' && others.length > 0;
    return {
      id,
      seeders: sample(seeders, MAX_LOOKUP_RESULTS),
      holders: sample(nodes),
      parent: joins ? trees.join(topic, requester, clock.now()) : undefined,
      tombstones: isAllowed ? tombstones.find(topic) : [],
      hasMore: nodes.length > size,
      isIncomplete: !isAllowed || context.isSettling(),
    };
  };

  return {
    join({ peer }) {
      const budget = createTokenBucket({ tokensPerSecond: 256, burst: 4096, nowMs: clock.now() });
      hosts.set(peer, { topics: new Set(), budget });
    },
    update(session, update) {
      const host = hosts.get(session.peer);
      if (!host) return;
      const affords = (cost: number): boolean => session.role === 'seeder' || host.budget.tryTake(clock.now(), cost);
      for (const { locator, signed } of update.tombstones) {
        if (!tombstones.add(session, { locator, signed }, clock.now())) continue;
        // The cost grows with the number of holders, because each of them verifies the signature.
        if (!affords(holders.has(locator) ? 4 + (holders.get(locator)?.size ?? 0) / 4 : 0)) continue;
        const concerned = new Set([...(holders.get(locator)?.keys() ?? []), ...trees.requesters(locator)]);
        for (const peer of concerned) if (peer !== session.peer) notify(peer, locator, [signed]);
      }
      for (const announcement of update.announcements) announce(session, host.topics, announcement);
      for (const lookup of update.lookups) {
        const isAllowed = affords(lookup.wants === 'many' ? 32 : 1);
        context.send(session.peer, { tombstones: [], answer: answer(session, lookup, isAllowed) });
      }
    },
    leave(session) {
      const topics = hosts.get(session.peer)?.topics ?? new Set();
      for (const topic of topics) announce(session, topics, { topic, hasRecord: false });
      hosts.delete(session.peer);
    },
    tick(nowMs) {
      tombstones.expire(nowMs);
      trees.expire(nowMs);
    },
  };
}
