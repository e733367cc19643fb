import type { PeerId } from '@quarry/content';
import type { Network } from '@quarry/network';
import { backoffMs } from '@quarry/runtime';
import type { Clock } from '@quarry/runtime';
import type { Member } from '../members/member.ts';
import type { Roster } from '../members/roster.ts';
import { DESCRIBE_CALL, descriptionMessage } from '../stream-messages.ts';

const FIRST_PAUSE_MS = 1000;
const MAX_PAUSE_MS = 16_000;
const MAX_RUNNING = 8;
const MAX_RESPONSE_BYTES = 16_384;
/**
 * Interval between batches of dials to absent members. Hosts that know the seeder's address reconnect on their own
 * within this time.
 */
const DIAL_EVERY_MS = 5000;
const MAX_DIALED = 32;

/** What a connected peer last reported about itself and its tracker. */
interface Neighbor {
  found: readonly Member[];
  queryAtMs: number;
  /** The number of answered queries. Each one doubles the pause before the next. */
  answers: number;
}

/**
 * Discovers trackers. A connected peer that is missing from the member list uses a different tracker, or none yet, so
 * this host queries it. This is how a host finds its first seeder through `network.bootstrap`, and how the two sides of
 * a network partition merge again.
 */
export interface Discovery {
  /** Queries the connected peers that are due for a query. */
  sendQuery(members: ReadonlyMap<PeerId, Member>): void;
  /** The hosts that neighbors have reported. Their roles are unverified. */
  found(): readonly Member[];
}

export function createDiscovery(deps: {
  readonly network: Pick<Network, 'peers' | 'dial' | 'call'>;
  readonly isSeeder: (peer: PeerId) => boolean;
  readonly clock: Clock;
  readonly signal: AbortSignal;
  readonly onFound: () => void;
}): Discovery {
  const { network, isSeeder, clock, signal } = deps;
  const neighbors = new Map<PeerId, Neighbor>();
  let running = 0;

  const describe = async (peer: PeerId, neighbor: Neighbor): Promise<void> => {
    neighbor.queryAtMs = Infinity;
    running += 1;
    try {
      const answer = await network.call(peer, DESCRIBE_CALL, new Uint8Array(), {
        signal,
        maxBytes: MAX_RESPONSE_BYTES,
      });
      const { member, tracker } = descriptionMessage.decode(answer);
      neighbor.found = [...(tracker ? [tracker] : []), { ...member, peer }];
      // Connect to the reported seeder, because only its certificate proves its role.
      if (tracker?.role === 'seeder' && !isSeeder(tracker.peer)) dialQuietly(network, tracker, signal);
      neighbor.answers += 1;
      deps.onFound();
    } catch {
      // The peer is starting up or has left. The query is retried for as long as the peer is connected.
    } finally {
      running -= 1;
      neighbor.queryAtMs = clock.now() + backoffMs(neighbor.answers, FIRST_PAUSE_MS / 4, MAX_PAUSE_MS);
    }
  };
  return {
    sendQuery(members) {
      const connected = new Set(network.peers());
      for (const peer of neighbors.keys()) if (!connected.has(peer)) neighbors.delete(peer);
      for (const peer of connected) {
        if (members.has(peer) && !isSeeder(peer)) continue;
        const neighbor = neighbors.get(peer) ?? { found: [], queryAtMs: 0, answers: 0 };
        neighbors.set(peer, neighbor);
        // Query seeders even if they are listed as members, because a malicious tracker can list a seeder that does not
        // use it. Seeders are also exempt from the concurrency limit, which other peers could exhaust by not
        // responding.
        const mayRequest = isSeeder(peer) ? !members.has(peer) || neighbor.found.length === 0 : running < MAX_RUNNING;
        if (mayRequest && clock.now() >= neighbor.queryAtMs) void describe(peer, neighbor);
      }
    },
    found: () => [...neighbors.values()].flatMap(({ found }) => found),
  };
}

/**
 * Returns a function, to be called on each tick, that dials the saved members that are not connected, a batch at a
 * time. Those members may not know this seeder's new address. Once connected, they discover its tracker with the usual
 * query.
 */
export function createAbsentMemberDialer(deps: {
  readonly network: Pick<Network, 'dial'>;
  readonly roster: Roster;
  readonly clock: Clock;
  readonly signal: AbortSignal;
}): (present: ReadonlyMap<PeerId, Member>) => void {
  const { network, roster, clock, signal } = deps;
  let waiting: Member[] = [];
  let dueAtMs: number | undefined;
  return (present) => {
    dueAtMs ??= clock.now() + DIAL_EVERY_MS;
    if (clock.now() < dueAtMs) return;
    dueAtMs = undefined;
    waiting = (waiting.length > 0 ? waiting : [...roster.members.values()]).filter(({ peer }) => !present.has(peer));
    for (const member of waiting.splice(0, MAX_DIALED)) dialQuietly(network, member, signal);
  };
}

function dialQuietly(network: Pick<Network, 'dial'>, { peer, addresses }: Member, signal: AbortSignal): void {
  // Dial only IP addresses. A malicious member could list hostnames whose DNS lookups hang and delay lookups for
  // Glance.
  const numeric = addresses.filter((address) => address.startsWith('/ip'));
  network.dial(peer, numeric, { signal }).catch(() => {}); // the host is down or banned
}
