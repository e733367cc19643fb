import type { PackId, PeerId } from '@quarry/content';
import type { Role } from './fetch-events.ts';
import type { PieceMasks } from './piece-masks.ts';
import type { PackPeer, PeerPack, WantedPack } from './wanted-pack.ts';

/** The scheduler's state of a connected peer: its load, its credit, and for a seeder the standing ask. */
export class SchedulerPeer implements PackPeer {
  readonly id: PeerId;
  readonly role: Role;
  isNear: boolean;
  /** Number of pieces in all wanted packs that this peer can be asked for. 0 while it is parked. */
  available = 0;
  readonly packs: Map<WantedPack, PeerPack> = new Map();
  /** The announcements of the peer while it is parked. They do not count. */
  readonly parkedMasks: Map<PackId, PieceMasks> = new Map();
  /** Number of open requests to it, including hedges. */
  outstanding = 0;
  /** Number of requests that waited there at its last "busy" answer. */
  queueHint = 0;
  /** The peer is busy or failed, and must not be asked before this time. */
  notBeforeMs = 0;
  busySinceMs: number | undefined;
  /** Number of "busy" answers since it last delivered something. */
  busyAnswers = 0;
  progressAtMs: number = -Infinity;
  hasDelivered = false;
  /** Number of requests in a row that failed. */
  errors = 0;
  /** Set while the peer is parked (peer-credit.ts). A piece that it delivers after this time ends that. */
  parkedUntilMs: number | undefined;
  /** Number of times the peer was parked, reduced by the pieces that it delivered. */
  parks = 0;
  readonly seeder: SeederState = {
    ask: undefined,
    answered: new Set(),
    replaced: new Set(),
    notBeforeMs: 0,
    dryPauseMs: 0,
    failures: 0,
    fruitlessSinceMs: undefined,
    ahead: Infinity,
    lacks: new Map(),
    informedAtMs: -Infinity,
    isFast: false,
  };

  constructor(id: PeerId, role: Role, isNear: boolean = false) {
    this.id = id;
    this.role = role;
    this.isNear = isNear;
  }
}

export interface StandingAsk {
  readonly request: number;
  readonly seeder: SchedulerPeer;
  readonly askedAtMs: number;
  progressAtMs: number;
  /** Longest time without progress so far. */
  longestGapMs: number;
}

export interface SeederState {
  /** The ask that waits for an answer. */
  ask: StandingAsk | undefined;
  /** Asks whose answers are arriving. */
  readonly answered: Set<StandingAsk>;
  /** Asks that were replaced before an answer arrived. The seeder may have answered them all the same. */
  readonly replaced: Set<StandingAsk>;
  notBeforeMs: number;
  /** Pause after the last answer without a piece. 0 if the last answer brought one. */
  dryPauseMs: number;
  /** Number of asks in a row that failed. */
  failures: number;
  /** Time since which it has had nothing to give. */
  fruitlessSinceMs: number | undefined;
  /** Time of the last ask that it answered with a piece. -Infinity if there is none, or if it was dry since. */
  informedAtMs: number;
  /** Whether its last answer arrived fast. The seeder cannot know that, because socket buffers take whole answers. */
  isFast: boolean;
  /** Number of asks before this node's in its queue, from its last answer. */
  ahead: number;
  /**
   * For each pack, the needed chunks that the seeder does not have. A pack is missing here until the seeder has
   * answered about it.
   */
  readonly lacks: Map<PackId, PieceMasks>;
}
