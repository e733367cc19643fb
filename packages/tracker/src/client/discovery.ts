import type { PeerId } from '@quarry/content';
import type { Network } from '@quarry/network';
import type { Clock } from '@quarry/runtime';
import type { Member } from '../members/member.ts';
import type { Roster } from '../members/roster.ts';
import { DESCRIBE_CALL, descriptionMessage } from '../stream-messages.ts';

const FIRST_PAUSE_MS = 1000;
const MAX_PAUSE_MS = 16_000;
const MAX_RUNNING = 8;
const MAX_ANSWER_BYTES = 16_384;
/** Hosts that know where the seeder is come back within this time. */
const CALL_EVERY_MS = 5000;
const MAX_CALLED = 32;

/** The last statement of a connected host about itself and its tracker. */
interface Neighbour {
  found: readonly Member[];
  queryAtMs: number;
  pauseMs: number;
}

/**
 * Finds trackers. A connected host that is not in the member list uses another tracker, or none yet, so this host asks
 * it. That finds the first seeder through `network.bootstrap`, and it joins the halves of a split cluster.
 */
export interface Discovery {
  /** Asks the hosts that are due. */
  sendQuery(members: ReadonlyMap<PeerId, Member>): void;
  /** The hosts that neighbours have named. Their roles are not verified. */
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
  const neighbours = new Map<PeerId, Neighbour>();
  let running = 0;

  const describe = async (peer: PeerId, neighbour: Neighbour): Promise<void> => {
    neighbour.queryAtMs = Infinity;
    running += 1;
    try {
      const answer = await network.call(peer, DESCRIBE_CALL, new Uint8Array(), { signal, maxBytes: MAX_ANSWER_BYTES });
      const { member, tracker } = descriptionMessage.decode(answer);
      neighbour.found = [...(tracker ? [tracker] : []), { ...member, peer }];
      // Only its certificate proves that a host is a seeder.
      if (tracker?.role === 'seeder' && !isSeeder(tracker.peer)) dialQuietly(network, tracker, signal);
      neighbour.pauseMs = Math.min(MAX_PAUSE_MS, 2 * neighbour.pauseMs);
      deps.onFound();
    } catch {
      // The host is starting or has left. It is asked again while it is connected.
    } finally {
      running -= 1;
      neighbour.queryAtMs = clock.now() + neighbour.pauseMs;
    }
  };
  return {
    sendQuery(members) {
      const connected = new Set(network.peers());
      for (const peer of neighbours.keys()) if (!connected.has(peer)) neighbours.delete(peer);
      for (const peer of connected) {
        if (members.has(peer) && !isSeeder(peer)) continue;
        const neighbour = neighbours.get(peer) ?? { found: [], queryAtMs: 0, pauseMs: FIRST_PAUSE_MS / 4 };
        neighbours.set(peer, neighbour);
        // A hostile tracker can list a seeder that does not use it, and other hosts can keep all calls waiting.
        const mayRequest = isSeeder(peer) ? !members.has(peer) || neighbour.found.length === 0 : running < MAX_RUNNING;
        if (mayRequest && clock.now() >= neighbour.queryAtMs) void describe(peer, neighbour);
      }
    },
    found: () => [...neighbours.values()].flatMap(({ found }) => found),
  };
}

/**
 * Returns a function that connects to some saved members that are missing, all of them in turn. They may not know the
 * new address of this seeder, and ask it like any connected host. Call it on each tick.
 */
export function createMissingCaller(deps: {
  readonly network: Pick<Network, 'dial'>;
  readonly roster: Roster;
  readonly clock: Clock;
  readonly signal: AbortSignal;
}): (present: ReadonlyMap<PeerId, Member>) => void {
  const { network, roster, clock, signal } = deps;
  let waiting: Member[] = [];
  let dueAtMs: number | undefined;
  return (present) => {
    dueAtMs ??= clock.now() + CALL_EVERY_MS;
    if (clock.now() < dueAtMs) return;
    dueAtMs = undefined;
    waiting = (waiting.length > 0 ? waiting : [...roster.members.values()]).filter(({ peer }) => !present.has(peer));
    for (const member of waiting.splice(0, MAX_CALLED)) dialQuietly(network, member, signal);
  };
}

function dialQuietly(network: Pick<Network, 'dial'>, { peer, addresses }: Member, signal: AbortSignal): void {
  // A hostile member could list names whose lookups hang, and so delay those of Glance.
  const numeric = addresses.filter((address) => address.startsWith('/ip'));
  network.dial(peer, numeric, { signal }).catch(() => {}); // the host is down or banned
}
