import type { PeerId } from '@quarry/content';
import { createTokenBucket } from '@quarry/runtime';
import type { Clock, Waiting } from '@quarry/runtime';
import { createRequestLimit } from '../peer-limits.ts';
import type { GossipVerdict } from '../ports/network.ts';
import { decodeMemberRecord, isNewcomer } from '../protocol/member-messages.ts';
import type { MemberRecord } from '../protocol/member-messages.ts';
import { topics } from '../protocol/protocols.ts';
import type { Role } from '../scheduler/fetch-events.ts';
import { SwarmError } from '../swarm-error.ts';
import { subscribeTo } from '../protocol/message.ts';
import { createScope } from '../scope.ts';
import type { BaseDeps, Scope } from '../scope.ts';
import { createAdmission, createPresentPeers } from './admission.ts';
import { createBelievedMembers, createMemberTable } from './member-table.ts';
import type { Member, MemberTable } from './member-table.ts';
import { createGreetings, createMemberSurvey } from './greetings.ts';
import { createNeighbourLinks } from './neighbour-links.ts';
import type { NeighbourLinksOptions } from './neighbour-links.ts';
import type { Neighbour } from './neighbours.ts';
import { createSelfAnnouncer, createSuspects } from './liveness.ts';

export interface MembershipOptions extends NeighbourLinksOptions {
  readonly role: Role;
  readonly zone: string;
  readonly host: string;
}

export interface MembershipEvents {
  /** A connected peer has sent its record, and can be asked from now on. */
  readonly peerReady: (peer: PeerId, role: Role) => void;
  readonly peerLost: (peer: PeerId) => void;
  /** A member has left, or did not announce itself in time. */
  readonly memberGone: (peer: PeerId, saidGoodbye: boolean) => void;
  readonly membersChanged: () => void;
  /** A member has started, or was cut off, and missed all announcements. */
  readonly newcomer: () => void;
  /** When data was last exchanged with a peer. Undefined: not since it connected. */
  readonly lastUsedMs?: (peer: PeerId) => number | undefined;
}

/** Knows the members of the cluster, announces this node to them, and keeps it connected to its neighbours. */
export interface Membership {
  start(events: MembershipEvents): void;
  /** Announces that this node leaves, and stops. */
  stop(): Promise<void>;
  /** Connected peers that have sent their record. */
  ready(): ReadonlyMap<PeerId, Role>;
  /** Drops a member that was banned. */
  forget(peer: PeerId): void;
  find(peer: PeerId): Member | undefined;
  all(): Iterable<Member>;
  /** Whether this node should be connected to the peer. Other connections may end at any time. */
  isNeighbour(peer: PeerId): boolean;
  /** Whether the known nodes are in more than one zone. */
  readonly isZoned: boolean;
  /** Number of members, including this node. */
  readonly count: number;
  /** Time after the start by which a node knows all members. */
  readonly settledMs: number;
  /** Connects to a member. Rejects like Network.dial. */
  connect(peer: PeerId, options?: Waiting): Promise<void>;
}

/** Number of announcements after which a node knows all members. Two of them may get lost. */
const SETTLED_ANNOUNCEMENTS = 3;
const MAX_MEMBERS = 10_000;
/** Interval at which missing neighbours are dialled and silent members are dropped. */
const CHECK_MS = 1000;
/** Limit on requests of one peer, because an answer may contain all members. */
const REQUEST_LIMIT = { burst: 16, perSecond: 1 };
/** Limit on starts of one member that count, because each makes all others announce themselves. */
const START_LIMIT = { burst: 4, perSecond: 1 / 600 };
/** Limit on announcements of unknown peers that are passed on, for all authors together. Allows a mass start. */
const NEW_MEMBERS = { burst: 4096, tokensPerSecond: 100 };

export interface MembershipDeps extends BaseDeps {
  /** Whether a peer that claims to be a seeder counts as one. Otherwise it counts as a node. */
  readonly trustsSeeder: (peer: PeerId) => boolean;
}

export function createMembership(base: MembershipDeps, options: MembershipOptions): Membership {
  const stopping = new AbortController();
  const deps = { ...base, ...createScope(base, stopping.signal) };
  const { network, clock, random } = deps;
  const self: Neighbour = { peer: network.peerId, role: options.role, zone: options.zone };
  let events: MembershipEvents | undefined;
  const admitsRequest = createRequestLimit(clock, REQUEST_LIMIT);
  const roster = createRoster(
    self,
    { ...deps, admitsRequest, events: () => events, onSurveyed: () => links.dialMissing() },
    options,
  );
  const { table, members, present, ready, announcer, suspects, admission, survey, receive } = roster;
  const links = createNeighbourLinks(
    self,
    {
      ...deps,
      table,
      members,
      ready,
      lastUsedMs: (peer) => events?.lastUsedMs?.(peer),
      onUnreachable: (peer) => suspects.unreachable(peer),
      mayDial: () => !survey.isAsking,
    },
    options,
  );
  const greetings = createGreetings({
    ...deps,
    table,
    ownRecord: () => announcer.record(),
    isReady: (peer) => ready.has(peer),
    admitsRequest,
    onRecord: receive,
    onAnswer({ record, hints }) {
      links.addHints(hints);
      receive(record);
      roster.becomeReady(record.peer, members.believe(record).role);
      links.dialMissing();
    },
  });

  const addPresent = (peer: PeerId): void => present.add(peer, network.hostOf(peer), clock.now());
  const check = (): void => {
    roster.expire();
    for (const peer of network.peers()) if (!present.has(peer)) addPresent(peer);
    admission.check();
    links.check();
    // At slightly irregular intervals, because many nodes may have started together.
    clock.after(CHECK_MS * (0.9 + 0.2 * random.next()), check);
  };

  return {
    start(listener) {
      events = listener;
      greetings.serve();
      survey.serve();
      subscribeTo(network, topics.members, decodeMemberRecord, {
        judge: createAnnouncementFilter(clock, table),
        onMessage: receive,
      });
      network.listen({
        peerConnected(peer) {
          addPresent(peer);
          links.connected(peer);
          greetings.meet(peer);
        },
        peerDisconnected(peer) {
          present.remove(peer, clock.now());
          links.disconnected(peer);
          if (!ready.delete(peer)) return;
          suspects.lost(peer);
          events?.peerLost(peer);
        },
      });
      // Peers that connected before may have said hello when this node could not answer yet.
      for (const peer of network.peers()) {
        addPresent(peer);
        greetings.greet(peer);
      }
      suspects.start();
      admission.start();
      announcer.start();
      check();
    },
    async stop() {
      if (stopping.signal.aborted) return;
      stopping.abort(new SwarmError('SWARM_CLOSED', 'the swarm is closing'));
      await announcer.leave();
    },
    ready: () => ready,
    forget(peer) {
      table.forget(peer);
      roster.changed();
    },
    find: (peer) => members.find(peer),
    all: () => members.all(),
    isNeighbour: (peer) => links.isNeighbour(peer),
    get isZoned() {
      return members.isZoned;
    },
    get count() {
      return table.size + 1;
    },
    get settledMs() {
      return SETTLED_ANNOUNCEMENTS * announcer.minIntervalMs;
    },
    connect: (peer, waiting) => links.connect(peer, waiting),
  };
}

/** Applies the records of peers: decides which peers are members and which are ready, and reports the changes. */
function createRoster(
  self: Neighbour,
  deps: MembershipDeps &
    Scope & {
      readonly admitsRequest: (peer: PeerId) => boolean;
      readonly events: () => MembershipEvents | undefined;
      readonly onSurveyed: () => void;
    },
  options: MembershipOptions,
) {
  const { network, clock, events } = deps;
  const present = createPresentPeers();
  const ready = new Map<PeerId, Role>();
  const table = createMemberTable({
    self: self.peer,
    maxMembers: MAX_MEMBERS,
    isConnected: (peer) => present.has(peer),
  });
  const members = createBelievedMembers(self, table, deps.trustsSeeder);
  const admitsStart = createRequestLimit(clock, START_LIMIT);

  const changed = (): void => events()?.membersChanged();
  const memberGone = (peer: PeerId, saidGoodbye: boolean): void => {
    suspects.forget(peer);
    events()?.memberGone(peer, saidGoodbye);
  };
  const becomeReady = (peer: PeerId, role: Role): void => {
    if (ready.get(peer) === role || !network.peers().includes(peer)) return;
    if (ready.size === 0) {
      // This node was alone: it has missed announcements, and others have missed its own.
      announcer.announceSoon();
      survey.startOver();
    }
    ready.set(peer, role);
    suspects.forget(peer);
    events()?.peerReady(peer, role);
    void survey.ask(peer);
  };
  const take = (record: MemberRecord): void => {
    const change = table.update(record, clock.now());
    if (change === 'stale') return;
    if (change === 'left') memberGone(record.peer, true);
    else becomeReady(record.peer, members.believe(record).role);
    if ((change === 'joined' || change === 'restarted') && admitsStart(record.peer)) {
      // A node that has just started asks for all members. One that was cut off does not, so all others announce
      // themselves to it.
      if (!isNewcomer(record)) announcer.newcomer();
      events()?.newcomer();
    }
    if (change === 'joined' || change === 'left') changed();
  };
  const receive = (record: MemberRecord): void => {
    if (admission.admits(record)) take(record);
  };

  const announcer = createSelfAnnouncer({ ...deps, members: () => table.size + 1 }, options);
  const suspects = createSuspects({ ...deps, table, announcer, isConnected: (peer) => ready.has(peer) });
  const admission = createAdmission(
    {
      ...deps,
      table,
      present,
      isTrustedSeeder: ({ peer, role }) => role === 'seeder' && deps.trustsSeeder(peer),
      seeders: () => [...ready].flatMap(([peer, role]) => (role === 'seeder' ? [peer] : [])),
      admit(record, isHearsay) {
        if (!isHearsay) take(record);
        else if (table.addHearsay(record, clock.now())) changed();
      },
      dismiss(peer) {
        table.forget(peer);
        memberGone(peer, false);
        changed();
      },
    },
    options,
  );
  const survey = createMemberSurvey({
    ...deps,
    role: options.role,
    table,
    ready,
    admitsHearsay: (record) => admission.admits(record, { isHearsay: true }),
    onMembers: changed,
    onEnd: deps.onSurveyed,
  });
  const expire = (): void => {
    const gone = table.expire(clock.now());
    for (const peer of gone) memberGone(peer, false);
    if (gone.length > 0) changed();
  };
  const parts = { table, members, present, ready, announcer, suspects, admission, survey };
  return { ...parts, receive, becomeReady, changed, expire };
}

/** Decides which announcements of members this node passes on. */
function createAnnouncementFilter(
  clock: Clock,
  table: MemberTable,
): (record: MemberRecord, author: PeerId) => GossipVerdict {
  const newMembers = createTokenBucket({ ...NEW_MEMBERS, nowMs: clock.now() });
  return (record, author) => {
    if (record.peer !== author) return 'reject';
    const known = table.find(author)?.record.sequence;
    if (known !== undefined) return record.sequence > known ? 'accept' : 'ignore';
    return newMembers.tryTake(clock.now(), 1) ? 'accept' : 'ignore';
  };
}
